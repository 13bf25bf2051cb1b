// Package rest defines the JSON of the REST API. Each body and each response has one definition
// here, with reading and writing next to each other. Package server reads bodies and writes
// responses, and package client does the reverse.
//
// Bodies and responses are converted to and from types of package api. The JSON of these types is
// defined here and not by their tags, for two reasons. The same type can look different in two
// requests. And the tags define how nodes send these types to each other and how the log stores
// them. This must stay the same when the API changes. If a type looks the same in Go and in every
// JSON, such as api.QueueConfig, its tags define it, and this package does not mention it.
//
// There is a file for each subject, such as tasks.go, and one for each way to rank points, such as
// recommend.go. The table in forms.go lists these ways.
//
// Bodies are read in two ways. On the routes of Qdrant's API, unknown fields are ignored, as
// Qdrant's clients expect. On vectord's own routes, an unknown field is an error. Clients of other
// servers do not use these routes, so the field must be misspelled.
//
// On all routes, null means the same as an absent field. A name that occurs twice in one object is
// an error, in payloads too, because readers would disagree on which value counts. The decoded
// values share no memory with the body.
package rest

import (
	"encoding/json"
	"errors"
	"slices"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"

	"github.com/vectord/vectord/api"
)

// ReadOwn reads the body of one of vectord's own routes, whose JSON is that of T. It also calls T's
// method Check, if there is one.
func ReadOwn[T any](body []byte) (v T, err error) {
	if err := decodeOwn(body, &v); err != nil {
		return v, err
	}
	if c, ok := any(&v).(interface{ Check() error }); ok {
		err = c.Check()
	}
	return v, err
}

// Marshal returns a body or a response as JSON.
func Marshal(v any) ([]byte, error) { return jsonv2.Marshal(v, writing) }

// Unmarshal reads a response. It works like json.Unmarshal, but also uses the decoders in the
// variable responses.
func Unmarshal(response []byte, v any) error { return jsonv2.Unmarshal(response, v, responses) }

// These options say how to read and write the types of package api whose tags do not define
// their JSON, wherever they occur.
var (
	writing = jsonv2.JoinOptions(jsonv1.DefaultOptionsV1(),
		jsonv2.FormatNilSliceAsNull(false), jsonv2.FormatNilMapAsNull(false),
		jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false), // a stored value reads back as it was written
		jsonv2.WithMarshalers(jsonv2.JoinMarshalers(
			written(newTaskOf), written(taskOf), written(callOf), written(pointOf), written(infoOf),
			written(aliasOf), written(snapshotOf))))

	responses = jsonv2.JoinOptions(jsonv1.DefaultOptionsV1(),
		jsonv2.WithUnmarshalers(jsonv2.JoinUnmarshalers(
			read((*taskJSON).task), read((*recordJSON).record), read((*hitJSON).hit), read((*memoryHitJSON).hit),
			read((*infoJSON).info), read((*updateResultJSON).result), read((*aliasJSON).alias),
			read((*snapshotJSON).snapshot))))

	ownBodies = jsonv2.JoinOptions(jsonv2.RejectUnknownMembers(true), jsonv2.WithUnmarshalers(ownForms))

	ownForms = jsonv2.JoinUnmarshalers(
		read((*newTaskJSON).task), read((*taskJSON).task), read((*Heartbeat).call),
		readAs(func(v *api.Timestamp) unmarshaler { return (*timeJSON)(v) }),
		readAs(func(v *api.Datetime) unmarshaler { return (*momentJSON)(v) }),
		readAs(func(v *json.RawMessage) unmarshaler { return (*rawJSON)(v) }),
		readAs(func(v *[]api.Point) unmarshaler { return (*pointsJSON)(v) }),
		readAs(func(v *[]api.TaskStatus) unmarshaler { return (*statusesJSON)(v) }),
		readAs(func(v *[]float32) unmarshaler { return (*floatsJSON)(v) }),
		readList[[]float32](), readList[string](), readList[api.PointID](), readList[api.TaskID](),
		readList[api.NewTask](), readList[api.TaskCall](), readList[Named[Complete]](), readList[Named[Release]]())
)

type unmarshaler = jsonv2.UnmarshalerFrom

// written makes the encoder write a T in another form. The function of converts the T to this form.
func written[T, F any](of func(T) F) *jsonv2.Marshalers {
	return jsonv2.MarshalToFunc(func(e *jsontext.Encoder, v T) error { return jsonv2.MarshalEncode(e, of(v)) })
}

// read makes the decoder read a T from its form F. The function value converts the F to a T.
func read[T, F any](value func(*F) (T, error)) *jsonv2.Unmarshalers {
	return jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, v *T) error {
		form := new(F)
		err := jsonv2.UnmarshalDecode(d, form)
		if err == nil {
			*v, err = value(form)
		}
		return err
	})
}

// readAs makes the decoder read a T as if it had another type. The function as converts the pointer
// to that type.
func readAs[T any](as func(*T) unmarshaler) *jsonv2.Unmarshalers {
	return jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, v *T) error { return as(v).UnmarshalJSONFrom(d) })
}

// readList makes the decoder read a slice like a list.
func readList[T any]() *jsonv2.Unmarshalers {
	return readAs(func(v *[]T) unmarshaler { return (*list[T])(v) })
}

// decode reads a body of Qdrant's API into dst.
func decode(body []byte, dst any, options ...jsonv2.Options) error {
	if len(body) == 0 {
		return InBody(api.Errorf(api.KindInvalid, "the body is empty"))
	}
	if err := jsonv2.Unmarshal(body, dst, options...); err != nil {
		return bodyError(err)
	}
	return nil
}

// decodeOwn reads a body of one of vectord's own routes into dst.
func decodeOwn(body []byte, dst any) error { return decode(body, dst, ownBodies) }

var selecting = []string{"queue", "agent_id", "type", "status", "tags", "filter", "ids", "task_ids", "kind"}

// decodeSelecting is like decodeOwn for a body that selects what a request is about. In objects up
// to the given depth, null is an error for the fields in the list selecting. Its usual cause is a
// variable that was not set, and then the request must not select everything.
func decodeSelecting(body []byte, dst any, depth int) error {
	noNulls := jsonv2.UnmarshalFromFunc(func(d *jsontext.Decoder, _ any) error {
		if d.PeekKind() == 'n' && d.StackDepth() <= depth && slices.Contains(selecting, d.StackPointer().LastToken()) {
			return api.Errorf(api.KindUnprocessable, "is null, which selects nothing; perhaps a variable was not set")
		}
		return errors.ErrUnsupported
	})
	return decode(body, dst, ownBodies, jsonv2.WithUnmarshalers(jsonv2.JoinUnmarshalers(noNulls, ownForms)))
}

// decodeInner reads a value inside the body, once its type is known. Its errors name the place
// within the value. The outer decoder adds the place of the value itself.
func decodeInner(raw jsontext.Value, dst any) error {
	if err := jsonv2.Unmarshal(raw, dst); err != nil {
		inner := bodyError(err)
		return api.Errorf(api.KindOf(inner), "%v", inner)
	}
	return nil
}
