package rest

import (
	"errors"
	"fmt"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// A form is a way to rank points. Its JSON is an object with a member that no other form has, such
// as {"sample": "random"}. Each form is implemented by a struct that has the members of this
// object. To add a form, copy the file of another one, such as sample.go, and add a line to forms.
type form interface {
	// read copies the struct into q, after the struct has been read from JSON.
	read(q *api.Query) error
	// write fills in the struct, or returns false if q has another form.
	write(q *api.Query) (bool, error)
}

// forms lists all forms by the member that only they have. Errors name them in this order.
var forms = []struct {
	name string
	new  func() form
}{
	{"nearest", newForm[nearestForm]},
	{"recommend", newForm[recommendForm]},
	{"discover", newForm[discoverForm]},
	{"context", newForm[contextForm]},
	{"order_by", newForm[orderByForm]},
	{"fusion", newForm[fusionForm]},
	{"rrf", newForm[rrfForm]},
	{"dbsf", newForm[dbsfForm]},
	{"formula", newForm[formulaForm]},
	{"sample", newForm[sampleForm]},
	{"relevance_feedback", newForm[feedbackForm]},
	{"text", newForm[textForm]},
}

func newForm[F any, P interface {
	*F
	form
}]() form {
	return P(new(F))
}

// formJSON is the member "query" of a query: an object with one of the forms, or just an example to
// search near.
type formJSON struct {
	api.Query     // the result of reading: only the fields of the form are set
	form      any // the form to write; nil: none
}

// IsZero says whether to leave the member out.
func (f formJSON) IsZero() bool { return f.form == nil }

func (f formJSON) MarshalJSON() ([]byte, error) { return Marshal(f.form) }

func (f *formJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*f = formJSON{}
	raw, err := d.ReadValue()
	if err != nil || raw.Kind() == 'n' {
		return err
	}
	if raw.Kind() != '{' {
		return f.parseExample(raw)
	}
	var object map[string]jsontext.Value
	if err := decodeInner(raw, &object); err != nil {
		return err
	}
	var names []string
	var create func() form
	for _, form := range forms {
		if _, ok := object[form.name]; ok {
			names, create = append(names, form.name), form.new
		}
	}
	switch {
	case len(names) == 0, len(names) == 1 && names[0] == "text" && object["text"].Kind() != '{':
		return f.parseExample(raw)
	case len(names) > 1:
		return api.Errorf(api.KindInvalid, "expected one form, got %s", strings.Join(names, ", "))
	case object[names[0]].Kind() == 'n':
		return api.Errorf(api.KindInvalid, "%s: missing", names[0])
	}
	form := create()
	if err := decodeInner(raw, form); err != nil {
		return err
	}
	return form.read(&f.Query)
}

func (f *formJSON) parseExample(raw jsontext.Value) error {
	var e exampleJSON
	err := e.parse(raw)
	f.Nearest = &e.Example
	return err
}

// formOf returns the member "query" of q, or nil if q has no form.
func formOf(q *api.Query) (any, error) {
	var found []form
	for _, f := range forms {
		form := f.new()
		ok, err := form.write(q)
		if err != nil {
			return nil, err
		}
		if ok {
			found = append(found, form)
		}
	}
	switch len(found) {
	case 0:
		return nil, nil
	case 1:
		if near, ok := found[0].(*nearestForm); ok && near.MMR == nil {
			return near.Nearest, nil
		}
		return found[0], nil
	}
	return nil, fmt.Errorf("%d ways to rank points are given, expected one", len(found))
}

// exampleJSON is a vector, or the id of a point whose vector is the example.
type exampleJSON struct{ api.Example }

func (e *exampleJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	return e.parse(raw)
}

func (e *exampleJSON) parse(raw jsontext.Value) error {
	e.Example = api.Example{}
	switch raw.Kind() {
	case 'n':
		return api.Errorf(api.KindInvalid, "expected a vector or the id of a point, got null")
	case '0', '"':
		e.ID = new(api.PointID)
		return e.ID.UnmarshalJSON(raw)
	}
	var v vectorJSON
	err := v.parse(raw)
	if errors.Is(err, ErrEmptyVector) { // an example of any other wrong size has this kind too
		return api.Errorf(api.KindInvalid, "%v", err)
	}
	e.Vector = v.Vector
	return err
}

func (e exampleJSON) MarshalJSON() ([]byte, error) {
	if e.ID != nil {
		return e.ID.AppendJSON(nil), nil
	}
	return vectorJSON{Vector: e.Vector}.MarshalJSON()
}
