package worker

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// signature is the digest of a step's function, a dot, and the digest of its input. The second
// digest is empty if the input is unknown.
type signature string

func (s signature) function() string {
	function, _, _ := strings.Cut(string(s), ".")
	return function
}

func (s signature) input() string {
	_, input, _ := strings.Cut(string(s), ".")
	return input
}

// standInPrefix begins no digest.
const standInPrefix = "unsigned "

// standIn returns a signature for a step that was stored without one. All that is known of such a
// step is its kind, and the input that it shows to people.
func standIn(kind api.StepKind, shown json.RawMessage) signature {
	if len(shown) > 0 {
		shown, _ = comparedPart(shown, nil) // cannot fail: it is valid JSON
	}
	return signature(standInPrefix + string(kind) + " " + digest(string(shown)))
}

func (s signature) isStandIn() bool { return strings.HasPrefix(string(s), standInPrefix) }

// claim describes a step that the function has come to.
type claim struct {
	name      string
	kind      api.StepKind
	signature signature       // of a function step or a child
	shown     json.RawMessage // the input for the console
	isNew     bool
	undo      bool
}

// claimOfStep describes a call of Step.
func (t *task) claimOfStep(name string, fn any, o *StepOptions) (*claim, error) {
	c := &claim{name: name, kind: api.StepFunction, isNew: o.New, undo: o.Undo}
	if o.Input == nil && len(o.Ignore) > 0 {
		return nil, failf(codeInvalidStep, "the step %q has the option Ignore, but no Input", name)
	}

	var input json.RawMessage
	if o.Input != nil {
		// An input that JSON cannot hold counts as unknown, because different ones would look equal.
		if data, err := encodeValue(o.Input); err == nil {
			input = data
		}
	}
	if len(input) <= api.MaxStepInputBytes {
		c.shown = input
	}

	c.signature = signature(t.salted(describeFunction(reflect.ValueOf(fn))) + ".")
	if input != nil {
		compared, err := comparedPart(input, o.Ignore)
		if err != nil {
			return nil, failf(codeInvalidStep, "the step %q: %w", name, err)
		}
		c.signature += signature(t.salted(string(compared)))
	}
	return c, t.rename(c, o.RenamedFrom)
}

// claimOfChild describes a call of Spawn or Call.
func (t *task) claimOfChild(name string, child *api.NewTask, o ChildOptions) (*claim, error) {
	compared, err := comparedPart(child.Payload, o.Ignore)
	if err != nil {
		return nil, failf(codeInvalidStep, "the child %q: %w", name, err)
	}
	queue := child.OtherQueue
	if queue == t.info.Queue {
		queue = ""
	}

	function, input := t.salted(child.Type+"\x00"+queue), t.salted(string(compared)+"\x00"+child.Text)
	c := &claim{name: name, kind: api.StepTask, signature: signature(function + "." + input), isNew: o.New}
	return c, t.rename(c, o.RenamedFrom)
}

// rename gives a claim the old name of its step, if the task has only that one.
func (t *task) rename(c *claim, old string) error {
	if err := api.CheckLabel("name of a step", c.name); err != nil {
		return &Fail{Code: codeInvalidStep, Err: err}
	}
	if t.known.byName[old] == nil || t.known.byName[c.name] != nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.used[c.name] {
		return duplicate(c.name)
	}
	t.used[c.name], c.name = true, old
	return nil
}

// salted returns a digest that tells a reader of one task nothing about the inputs of others.
func (t *task) salted(text string) string { return digest(t.salt + text) }

// comparedPart returns JSON with sorted objects, and without some fields of the outermost one.
func comparedPart(data json.RawMessage, ignore []string) (json.RawMessage, error) {
	if len(ignore) > 0 {
		var fields map[string]json.RawMessage
		if json.Unmarshal(data, &fields) != nil {
			return nil, fmt.Errorf("the option Ignore names the field %q, but the input is no JSON object", ignore[0])
		}
		for _, name := range ignore {
			delete(fields, name)
		}
		data, _ = encode(fields) // cannot fail: it was just decoded
	}

	sorted := jsontext.Value(data).Clone()
	err := sorted.Format(jsontext.ReorderRawObjects(true))
	return json.RawMessage(sorted), err
}
