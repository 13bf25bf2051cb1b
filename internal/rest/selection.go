package rest

import (
	"errors"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// Selection says which parts of points a response contains.
type Selection struct {
	api.Selection
	payload bool // every point in the response has a payload, even if it is empty
}

// Everything selects all parts of points.
func Everything() Selection {
	return Selection{api.Selection{Vectors: true, Payload: true}, true}
}

// selectionJSON holds the fields of a body that select the parts of points in the response.
type selectionJSON struct {
	WithVector  *withVector  `json:"with_vector,omitempty"`
	WithPayload *withPayload `json:"with_payload,omitempty"`
	WithVectors *withVector  `json:"with_vectors,omitempty"` // an older name of with_vector
}

func selectionOf(s *api.Selection) selectionJSON {
	return selectionJSON{WithVector: &withVector{s.Vectors, s.VectorNames},
		WithPayload: &withPayload{read: s.Payload, include: s.Include, exclude: s.Exclude}}
}

// selection returns which parts of points the fields select. payload is the default
// for with_payload.
func (s *selectionJSON) selection(payload bool) Selection {
	out := Selection{api.Selection{Payload: payload}, payload}
	if w := s.WithPayload; w != nil {
		out.payload, out.Payload, out.Include, out.Exclude = w.shown, w.read, w.include, w.exclude
	}
	v := s.WithVector
	if v == nil {
		v = s.WithVectors
	}
	if v != nil {
		out.Vectors, out.VectorNames = v.any, v.names
	}
	return out
}

// withPayload is a bool, the paths to keep, {"include": paths} or {"exclude": paths}.
type withPayload struct {
	shown   bool // see Selection.payload
	read    bool
	include []string
	exclude []string
}

func (w *withPayload) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*w = withPayload{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case 't':
		w.shown, w.read = true, true
	case 'f':
	case '[':
		err = decodeInner(raw, (*list[string])(&w.include))
		w.shown, w.read = true, len(w.include) > 0
	case '{':
		var object map[string]list[string]
		if err := decodeInner(raw, &object); err != nil {
			return err
		}
		include, hasInclude := object["include"]
		exclude, hasExclude := object["exclude"]
		if len(object) != 1 || !hasInclude && !hasExclude {
			return api.Errorf(api.KindInvalid, "expected exactly one of include and exclude, got %s", api.Excerpt(raw))
		}
		*w = withPayload{shown: true, read: hasExclude || len(include) > 0, include: include, exclude: exclude}
	default:
		return api.Errorf(api.KindInvalid, "expected a bool, an array of paths, include or exclude, got %s",
			api.Excerpt(raw))
	}
	return err
}

func (w withPayload) MarshalJSON() ([]byte, error) {
	switch {
	case len(w.include) > 0 && len(w.exclude) > 0:
		return nil, errors.New("selection: include and exclude are both given")
	case w.read && len(w.include) > 0:
		return Marshal(map[string][]string{"include": w.include})
	case w.read && len(w.exclude) > 0:
		return Marshal(map[string][]string{"exclude": w.exclude})
	}
	return strconv.AppendBool(nil, w.read), nil
}

// withVector is a bool, or the names of vectors.
type withVector struct {
	any   bool
	names []string // nil: all
}

func (w *withVector) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*w = withVector{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case 't':
		w.any = true
	case 'f':
	case '[':
		err = decodeInner(raw, (*list[string])(&w.names))
		w.any = len(w.names) > 0
	default:
		return api.Errorf(api.KindInvalid, "expected a bool or an array of names, got %s", api.Excerpt(raw))
	}
	return err
}

func (w withVector) MarshalJSON() ([]byte, error) {
	if w.any && len(w.names) > 0 {
		return Marshal(w.names)
	}
	return strconv.AppendBool(nil, w.any), nil
}
