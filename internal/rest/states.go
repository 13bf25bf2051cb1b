package rest

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// StateKeys is the body of POST /states/read.
type StateKeys struct {
	Keys *[]string `json:"keys"`
}

// Check returns an error unless the keys are valid.
func (k *StateKeys) Check() error {
	if k.Keys == nil {
		return missing("keys")
	}
	if n := len(*k.Keys); n < 1 || n > api.MaxTaskBatch {
		return InBody(api.Errorf(api.KindUnprocessable, "keys: %d of them, must be from 1 to %d", n, api.MaxTaskBatch))
	}
	return nil
}

// StateValue is a state with its value, which JSON has in Base64.
type StateValue struct {
	api.State
	Value []byte `json:"value"`
}

// StateValues is the response to StateKeys.
type StateValues struct {
	States    []StateValue `json:"states"`
	NextAfter *string      `json:"next_after"` // nil unless the response ended before the last key
}

// StateWrites is the body of POST /states/write.
type StateWrites struct {
	States *[]stateChange `json:"states"`
}

type stateChange struct {
	Key         string      `json:"key"`
	Value       *base64JSON `json:"value,omitempty"` // of any type
	Text        *string     `json:"text,omitempty"`  // instead of Value
	Delete      bool        `json:"delete,omitempty"`
	ContentType string      `json:"content_type,omitempty"`
	TTLSeconds  int         `json:"ttl_seconds,omitempty"`
	IfVersion   *uint64     `json:"if_version,omitempty"`
	AsTenant    string      `json:"as_tenant,omitempty"`
	api.StateOwner
}

const (
	jsonContentType = "application/json"
	textContentType = "text/plain; charset=utf-8"
)

// useText ends the errors about values that are plain text instead of Base64.
const useText = "expected Base64, got %s; give plain text as text"

// base64JSON is any bytes, which JSON has in Base64.
type base64JSON []byte

func (b *base64JSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	var text string
	err := jsonv2.UnmarshalDecode(d, &text)
	if err == nil {
		if *b, err = base64.StdEncoding.DecodeString(text); err != nil {
			err = api.Errorf(api.KindInvalid, useText, api.Excerpt(text))
		}
	}
	return err
}

// wasText reports whether the value was probably plain text, such as "done", that is also valid
// Base64. What such a text decodes to is nearly always no text.
func (c *stateChange) wasText() bool {
	if c.Value == nil || !slices.Contains([]string{"", jsonContentType, "text/plain", textContentType}, c.ContentType) {
		return false
	}
	strange := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	return !utf8.Valid(*c.Value) || c.ContentType == "" && strings.ContainsFunc(string(*c.Value), strange)
}

// StateWritesOf returns the body of POST /states/write.
func StateWritesOf(changes []api.StateChange) StateWrites {
	states := make([]stateChange, len(changes))
	for i := range changes {
		c := &changes[i]
		states[i] = stateChange{Key: c.Key, Delete: c.Delete, ContentType: c.ContentType, TTLSeconds: c.TTLSeconds,
			IfVersion: c.IfVersion, StateOwner: c.StateOwner, AsTenant: c.AsTenant}
		if !c.Delete {
			states[i].Value = (*base64JSON)(&c.Value)
			states[i].ContentType = cmp.Or(c.ContentType, api.DefaultContentType)
		}
	}
	return StateWrites{&states}
}

// Check returns an error unless each change either has one value or deletes the state.
func (w *StateWrites) Check() error {
	if w.States == nil {
		return missing("states")
	}
	for i, c := range *w.States {
		given := slices.DeleteFunc([]bool{c.Value != nil, c.Text != nil, c.Delete}, func(is bool) bool { return !is })
		if len(given) != 1 {
			return InBody(api.Errorf(api.KindUnprocessable, "states[%d]: must have one of value, text and delete", i))
		}
		if c.wasText() {
			return InBody(api.Errorf(api.KindUnprocessable, "states[%d].value: "+useText, i,
				base64.StdEncoding.EncodeToString(*c.Value)))
		}
	}
	return nil
}

// Changes returns the changes in the body.
func (w *StateWrites) Changes() []api.StateChange {
	changes := make([]api.StateChange, len(*w.States))
	for i, c := range *w.States {
		changes[i] = api.StateChange{Key: c.Key, Delete: c.Delete,
			StateWrite: api.StateWrite{ContentType: c.ContentType, TTLSeconds: c.TTLSeconds, IfVersion: c.IfVersion,
				StateOwner: c.StateOwner, AsTenant: c.AsTenant}}
		if c.Value != nil {
			changes[i].Value = *c.Value
		} else if c.Text != nil {
			changes[i].Value, changes[i].ContentType = []byte(*c.Text), cmp.Or(c.ContentType, textContentType)
		}
	}
	return changes
}

// WrittenStates is the response to StateWrites.
type WrittenStates struct {
	States []api.State `json:"states"`
}
