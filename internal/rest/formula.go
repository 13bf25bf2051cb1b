package rest

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// formulaForm ranks the prefetched points by a computed score.
type formulaForm struct {
	Formula  expressionJSON            `json:"formula"`
	Defaults map[string]jsontext.Value `json:"defaults,omitempty"`
}

func (f *formulaForm) read(q *api.Query) error {
	q.Formula = &api.Formula{Expression: f.Formula.Expression}
	for key, value := range f.Defaults {
		if q.Formula.Defaults == nil {
			q.Formula.Defaults = map[string]json.RawMessage{}
		}
		q.Formula.Defaults[key] = json.RawMessage(value)
	}
	return nil
}

func (f *formulaForm) write(q *api.Query) (bool, error) {
	if q.Formula == nil {
		return false, nil
	}
	f.Formula.Expression, f.Defaults = q.Formula.Expression, map[string]jsontext.Value{}
	for key, value := range q.Formula.Defaults {
		f.Defaults[key] = jsontext.Value(value)
	}
	return true, nil
}

// Limits of a formula's JSON. They are needed because each nesting level is parsed once more than
// the level around it.
const (
	maxFormulaBytes = 1 << 20
	maxFormulaDepth = 128
)

// expressionJSON is a number, a payload path, a score, a filter condition, or an object whose only
// key is an operation.
type expressionJSON struct{ api.Expression }

func (e *expressionJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	if len(raw) > maxFormulaBytes {
		return api.Errorf(api.KindUnprocessable, "%d bytes, at most %d are accepted", len(raw), maxFormulaBytes)
	}
	if depth := api.JSONDepth(raw); depth > maxFormulaDepth {
		return api.Errorf(api.KindUnprocessable, "nested %d deep, at most %d are accepted", depth, maxFormulaDepth)
	}
	e.Expression, err = expressionOf(raw)
	return err
}

func (e expressionJSON) MarshalJSON() ([]byte, error) {
	switch e.Kind {
	case api.ExprNumber:
		return Marshal(e.Number)
	case api.ExprScore:
		return Marshal(fmt.Sprintf("$score[%d]", e.Score))
	case api.ExprValue:
		return Marshal(e.Key)
	case api.ExprCondition:
		return Marshal(e.Condition)
	}
	if least, most := e.Kind.Operands(); len(e.Args) < least || len(e.Args) > most {
		return nil, fmt.Errorf("formula: %d operands of an expression of kind %d, expected %d to %d",
			len(e.Args), e.Kind, least, most)
	}
	args := make([]jsontext.Value, len(e.Args))
	for i := range e.Args {
		var err error
		if args[i], err = (expressionJSON{e.Args[i]}).MarshalJSON(); err != nil {
			return nil, err
		}
	}
	for i := range operations {
		if operations[i].kind == e.Kind {
			return Marshal(map[string]any{operations[i].name: operations[i].write(&e.Expression, args)})
		}
	}
	return nil, fmt.Errorf("formula: expression of unknown kind %d", e.Kind)
}

// An operation is a kind of expression that is written as an object with its name, such as
// {"neg": operand}.
type operation struct {
	name  string
	kind  api.ExpressionKind
	read  func(value jsontext.Value, e *api.Expression) error
	write func(e *api.Expression, args []jsontext.Value) any // returns the value
}

var operations []operation

func init() { // an initializer above would be a cycle, because the functions refer to operations
	operations = []operation{
		{"sum", api.ExprSum, readOperands, writeOperands},
		{"mult", api.ExprMult, readOperands, writeOperands},
		{"max", api.ExprMax, readOperands, writeOperands},
		{"min", api.ExprMin, readOperands, writeOperands},
		{"neg", api.ExprNeg, readOperand, writeOperand},
		{"abs", api.ExprAbs, readOperand, writeOperand},
		{"sqrt", api.ExprSqrt, readOperand, writeOperand},
		{"exp", api.ExprExp, readOperand, writeOperand},
		{"log10", api.ExprLog10, readOperand, writeOperand},
		{"ln", api.ExprLn, readOperand, writeOperand},
		{"acosh", api.ExprAcosh, readOperand, writeOperand},
		{"div", api.ExprDiv, readDiv, writeDiv},
		{"pow", api.ExprPow, readPow, writePow},
		{"lin_decay", api.ExprLinDecay, readDecay, writeDecay},
		{"exp_decay", api.ExprExpDecay, readDecay, writeDecay},
		{"gauss_decay", api.ExprGaussDecay, readDecay, writeDecay},
		{"geo_distance", api.ExprGeoDistance, readGeoDistance, writeGeoDistance},
		{"datetime", api.ExprTime, readTime, writeTime},
		{"datetime_key", api.ExprTimeKey, readKey, writeKey},
	}
}

func expressionOf(raw jsontext.Value) (e api.Expression, err error) {
	switch raw.Kind() {
	case '0':
		e.Kind = api.ExprNumber
		return e, decodeInner(raw, &e.Number)
	case '"':
		var name string
		if err := decodeInner(raw, &name); err != nil {
			return e, err
		}
		return variableOf(name)
	case '{':
	default:
		return e, api.Errorf(api.KindInvalid, "expected a number, a name, a condition or an operation, got %s",
			api.Excerpt(raw))
	}
	var object map[string]jsontext.Value
	if err := decodeInner(raw, &object); err != nil {
		return e, err
	}
	for _, o := range operations {
		value, ok := object[o.name]
		if !ok {
			continue
		}
		if len(object) > 1 {
			return e, api.Errorf(api.KindInvalid, "expected one operation, got %s", api.Excerpt(raw))
		}
		e.Kind = o.kind
		if err := o.read(value, &e); err != nil {
			return e, api.Errorf(api.KindOf(err), "%s: %v", o.name, err)
		}
		return e, nil
	}
	e.Kind, e.Condition = api.ExprCondition, new(api.Condition)
	if err := e.Condition.UnmarshalJSON(raw); err != nil {
		return e, api.Errorf(api.KindInvalid, "neither an operation nor a condition: %v", err)
	}
	return e, nil
}

// variableOf reads $score, $score[1] or a payload path.
func variableOf(name string) (e api.Expression, err error) {
	if !strings.HasPrefix(name, "$") {
		e.Kind, e.Key = api.ExprValue, name
		return e, nil
	}
	e.Kind = api.ExprScore
	if name == "$score" {
		return e, nil
	}
	index, ok := strings.CutPrefix(name, "$score[")
	index, ok2 := strings.CutSuffix(index, "]")
	n, err := strconv.ParseUint(index, 10, 16)
	if !ok || !ok2 || err != nil {
		return e, api.Errorf(api.KindInvalid, "expected $score, $score[i] or a payload path, got %s",
			api.Excerpt(name))
	}
	e.Score = int(n)
	return e, nil
}

func readOperands(raw jsontext.Value, e *api.Expression) error {
	var values list[jsontext.Value]
	if err := decodeInner(raw, &values); err != nil {
		return err
	}
	if len(values) > api.MaxExpressions {
		return api.Errorf(api.KindUnprocessable, "%d operands, at most %d are accepted",
			len(values), api.MaxExpressions)
	}
	for i, value := range values {
		if err := readOperand(value, e); err != nil {
			return api.Errorf(api.KindOf(err), "[%d]: %v", i, err)
		}
	}
	return nil
}

func writeOperands(_ *api.Expression, args []jsontext.Value) any { return args }

func readOperand(raw jsontext.Value, e *api.Expression) error {
	arg, err := expressionOf(raw)
	e.Args = append(e.Args, arg)
	return err
}

func writeOperand(_ *api.Expression, args []jsontext.Value) any { return args[0] }

// readNamed reads a named operand.
func readNamed(e *api.Expression, name string, value jsontext.Value) error {
	if !given(value) {
		return missing(name)
	}
	if err := readOperand(value, e); err != nil {
		return api.Errorf(api.KindOf(err), "%s: %v", name, err)
	}
	return nil
}

// numberOf returns e.Number if it is set.
func numberOf(e *api.Expression) *float64 {
	if !e.HasNumber {
		return nil
	}
	return &e.Number
}

type divJSON struct {
	Left          jsontext.Value `json:"left"`
	Right         jsontext.Value `json:"right"`
	ByZeroDefault *float64       `json:"by_zero_default,omitempty"`
}

func readDiv(raw jsontext.Value, e *api.Expression) error {
	var div divJSON
	if err := decodeInner(raw, &div); err != nil {
		return err
	}
	if div.ByZeroDefault != nil {
		e.Number, e.HasNumber = *div.ByZeroDefault, true
	}
	if err := readNamed(e, "left", div.Left); err != nil {
		return err
	}
	return readNamed(e, "right", div.Right)
}

func writeDiv(e *api.Expression, args []jsontext.Value) any {
	return divJSON{args[0], args[1], numberOf(e)}
}

type powJSON struct {
	Base     jsontext.Value `json:"base"`
	Exponent jsontext.Value `json:"exponent"`
}

func readPow(raw jsontext.Value, e *api.Expression) error {
	var pow powJSON
	if err := decodeInner(raw, &pow); err != nil {
		return err
	}
	if err := readNamed(e, "base", pow.Base); err != nil {
		return err
	}
	return readNamed(e, "exponent", pow.Exponent)
}

func writePow(_ *api.Expression, args []jsontext.Value) any { return powJSON{args[0], args[1]} }

type decayJSON struct {
	X        jsontext.Value `json:"x"`
	Target   jsontext.Value `json:"target,omitempty"`
	Scale    *float64       `json:"scale,omitempty"`
	Midpoint *float64       `json:"midpoint,omitempty"`
}

func readDecay(raw jsontext.Value, e *api.Expression) error {
	var decay decayJSON
	if err := decodeInner(raw, &decay); err != nil {
		return err
	}
	if decay.Scale != nil {
		e.Number, e.HasNumber = *decay.Scale, true
	}
	e.Midpoint = decay.Midpoint
	if err := readNamed(e, "x", decay.X); err != nil || !given(decay.Target) {
		return err
	}
	return readNamed(e, "target", decay.Target)
}

func writeDecay(e *api.Expression, args []jsontext.Value) any {
	decay := decayJSON{X: args[0], Scale: numberOf(e), Midpoint: e.Midpoint}
	if len(args) == 2 {
		decay.Target = args[1]
	}
	return decay
}

type geoDistanceJSON struct {
	Origin *api.GeoPoint `json:"origin"`
	To     *string       `json:"to"`
}

func readGeoDistance(raw jsontext.Value, e *api.Expression) error {
	var geo geoDistanceJSON
	if err := decodeInner(raw, &geo); err != nil {
		return err
	}
	if geo.Origin == nil {
		return missing("origin")
	}
	if geo.To == nil {
		return missing("to")
	}
	e.Origin, e.Key = *geo.Origin, *geo.To
	return nil
}

func writeGeoDistance(e *api.Expression, _ []jsontext.Value) any {
	return geoDistanceJSON{&e.Origin, &e.Key}
}

func readTime(raw jsontext.Value, e *api.Expression) error {
	var text string
	if err := decodeInner(raw, &text); err != nil {
		return err
	}
	moment, ok := api.ParseDatetime(text)
	if !ok {
		return api.Errorf(api.KindInvalid, "expected a date and time, got %s", api.Excerpt(text))
	}
	e.Time = int64(moment)
	return nil
}

func writeTime(e *api.Expression, _ []jsontext.Value) any { return api.Datetime(e.Time) }

func readKey(raw jsontext.Value, e *api.Expression) error { return decodeInner(raw, &e.Key) }

func writeKey(e *api.Expression, _ []jsontext.Value) any { return e.Key }
