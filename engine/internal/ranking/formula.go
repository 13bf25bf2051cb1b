package ranking

import (
	"math"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Formula is a compiled api.Formula. Any number of goroutines may use it at the same time.
type Formula struct {
	root evaluate
	// NeedsVectors says that a condition tests which vectors the point has.
	NeedsVectors bool
}

// evaluate computes one node of a formula for a point. The error says why the formula has no value
// for the point.
type evaluate func(p *scored) (float64, error)

// scored is a point that is scored by a formula.
type scored struct {
	payload.View
	root   payload.Value             // of the payload
	scores []map[api.PointID]float32 // from each prefetch
}

// formulaCompiler compiles expressions to functions.
type formulaCompiler struct {
	rules        func(path string) payload.Rules
	vectors      map[string]uint16
	defaults     map[string]payload.Value
	needsVectors bool
}

// NewFormula compiles a formula. It returns an error if the formula is invalid. The parameters
// rules and vectors are for the conditions in the formula, see payload.NewFilter.
func NewFormula(f *api.Formula, rules func(path string) payload.Rules, vectors map[string]uint16) (*Formula, error) {
	compiler := formulaCompiler{rules: rules, vectors: vectors, defaults: map[string]payload.Value{}}
	for key, raw := range f.Defaults {
		value, err := payload.Parse(raw) // stays open as long as the formula exists
		if err != nil {
			return nil, api.Errorf(api.KindInvalid, "defaults: %q: %v", key, err)
		}
		if key == "$score" {
			key = scoreName(0)
		}
		if !value.Root.IsNull() {
			compiler.defaults[key] = value.Root
		}
	}
	root, err := compiler.expression(&f.Expression)
	if err != nil {
		return nil, err
	}
	return &Formula{root, compiler.needsVectors}, nil
}

// After returns a function that scores points which the prefetches have found. Only one goroutine
// may call that function.
func (f *Formula) After(prefetched [][]api.Hit) func(of payload.View) (api.Hit, error) {
	p := scored{scores: make([]map[api.PointID]float32, len(prefetched))}
	for i, list := range prefetched {
		p.scores[i] = make(map[api.PointID]float32, len(list))
		for _, hit := range list {
			p.scores[i][hit.ID] = hit.Score
		}
	}
	return func(of payload.View) (hit api.Hit, err error) {
		parsed, err := payload.Parse(of.Payload)
		if err != nil {
			return hit, err
		}
		defer parsed.Close()
		p.View, p.root = of, parsed.Root
		score, err := f.root(&p)
		if err == nil && !isFinite(float64(float32(score))) {
			err = api.Errorf(api.KindInvalid, "the score is %v", score)
		}
		if err != nil {
			return hit, api.Errorf(api.KindOf(err), "formula: point %s: %v", of.ID, err)
		}
		return api.Hit{Record: api.Record{ID: of.ID}, Score: float32(score)}, nil
	}
}

func isFinite(x float64) bool { return x-x == 0 }

func (c *formulaCompiler) expression(e *api.Expression) (evaluate, error) {
	switch e.Kind {
	case api.ExprNumber:
		return func(*scored) (float64, error) { return e.Number, nil }, nil
	case api.ExprTime:
		return func(*scored) (float64, error) { return seconds(api.Datetime(e.Time)), nil }, nil
	case api.ExprScore:
		return c.score(e.Score)
	case api.ExprCondition:
		filter, err := payload.NewFilter(&api.Filter{Must: []api.Condition{*e.Condition}},
			c.rules, c.vectors)
		if err != nil {
			return nil, err
		}
		c.needsVectors = c.needsVectors || filter.NeedsVectors()
		return func(p *scored) (float64, error) {
			if filter.MatchesParsed(p.View, p.root) {
				return 1, nil
			}
			return 0, nil
		}, nil
	case api.ExprValue:
		return variable(c, e.Key, "a number", func(v payload.Value) (float64, bool) {
			n, ok := v.Number()
			return n.Float64(), ok
		})
	case api.ExprTimeKey:
		return variable(c, e.Key, "a date and time", func(v payload.Value) (float64, bool) {
			moment, ok := v.Time()
			return seconds(moment), ok
		})
	case api.ExprGeoDistance:
		return variable(c, e.Key, "a place", func(v payload.Value) (float64, bool) {
			place, ok := v.Place()
			return payload.Distance(e.Origin, place), ok
		})
	}
	args := make([]evaluate, len(e.Args))
	for i := range e.Args {
		var err error
		if args[i], err = c.expression(&e.Args[i]); err != nil {
			return nil, err
		}
	}
	switch e.Kind {
	case api.ExprSum:
		return sum(args), nil
	case api.ExprMult:
		return product(args), nil
	case api.ExprMax:
		return extreme(args, 1), nil
	case api.ExprMin:
		return extreme(args, -1), nil
	case api.ExprDiv:
		return quotient(args[0], args[1], e), nil
	case api.ExprPow:
		return power(args[0], args[1]), nil
	case api.ExprLinDecay, api.ExprExpDecay, api.ExprGaussDecay:
		return decay(args, e), nil
	}
	f := functions[e.Kind]
	return func(p *scored) (float64, error) {
		x, err := args[0](p)
		if err != nil {
			return 0, err
		}
		y := f.of(x)
		if !isFinite(y) {
			return 0, api.Errorf(api.KindInvalid, "%s of %v is %v", f.name, x, y)
		}
		return y, nil
	}, nil
}

// functions are the expressions with a single argument.
var functions = map[api.ExpressionKind]struct {
	name string
	of   func(float64) float64
}{
	api.ExprNeg:   {"neg", func(x float64) float64 { return -x }},
	api.ExprAbs:   {"abs", math.Abs},
	api.ExprSqrt:  {"sqrt", math.Sqrt},
	api.ExprExp:   {"exp", math.Exp},
	api.ExprLog10: {"log10", math.Log10},
	api.ExprLn:    {"ln", math.Log},
	api.ExprAcosh: {"acosh", math.Acosh},
}

// seconds returns the seconds since the Unix epoch.
func seconds(d api.Datetime) float64 { return float64(d) / 1e6 }

// score compiles an expression that returns the score from a prefetch. If the prefetch did not find
// the point, the expression returns the formula's default, or 0 if there is none.
func (c *formulaCompiler) score(prefetch int) (evaluate, error) {
	fallback := 0.0
	if v, ok := c.defaults[scoreName(prefetch)]; ok {
		n, ok := v.Number()
		if !ok {
			return nil, api.Errorf(api.KindInvalid, "defaults: %q: expected a number, got %s",
				scoreName(prefetch), v.Type())
		}
		fallback = n.Float64()
	}
	return func(p *scored) (float64, error) {
		if score, ok := p.scores[prefetch][p.ID]; ok {
			return float64(score), nil
		}
		return fallback, nil
	}, nil
}

// variable compiles an expression that returns the value at a payload path. If the point has no
// value there, the expression returns the formula's default.
func variable(c *formulaCompiler, key, what string, parse func(payload.Value) (float64, bool)) (evaluate, error) {
	at, err := payload.ParsePath(key)
	if err != nil {
		return nil, err
	}
	fallback, has := 0.0, false
	if v, ok := c.defaults[key]; ok {
		if fallback, has = parse(v); !has {
			return nil, api.Errorf(api.KindInvalid, "defaults: %q: expected %s, got %s", key, what, v.Type())
		}
	}
	return func(p *scored) (float64, error) {
		var found payload.Value
		values := 0
		at.Each(p.root, func(v payload.Value, _ bool) {
			if !v.IsNull() {
				found = v
				values++
			}
		})
		switch {
		case values == 0 && has:
			return fallback, nil
		case values == 0:
			return 0, api.Errorf(api.KindInvalid, "%q is missing and has no default", key)
		case values > 1:
			return 0, api.Errorf(api.KindInvalid, "%q has %d values, expected %s", key, values, what)
		}
		x, ok := parse(found)
		if !ok {
			return 0, api.Errorf(api.KindInvalid, "%q is %s, expected %s", key, found.Type(), what)
		}
		return x, nil
	}, nil
}

// scoreName returns the name of a prefetch's score in a formula's defaults.
func scoreName(prefetch int) string { return "$score[" + strconv.Itoa(prefetch) + "]" }

func sum(args []evaluate) evaluate {
	return func(p *scored) (float64, error) {
		total := 0.0
		for _, arg := range args {
			x, err := arg(p)
			if err != nil {
				return 0, err
			}
			total += x
		}
		return total, nil
	}
}

// product stops at the first factor that is 0. So a condition can prevent the evaluation of later
// factors that have no value for some points.
func product(args []evaluate) evaluate {
	return func(p *scored) (float64, error) {
		total := 1.0
		for _, arg := range args {
			x, err := arg(p)
			if err != nil || x == 0 {
				return 0, err
			}
			total *= x
		}
		return total, nil
	}
}

// extreme is the greatest operand if sign is 1, and the least if it is -1. It skips NaN.
func extreme(args []evaluate, sign float64) evaluate {
	return func(p *scored) (float64, error) {
		most := math.Inf(-1)
		for _, arg := range args {
			x, err := arg(p)
			if err != nil {
				return 0, err
			}
			if sign*x > most {
				most = sign * x
			}
		}
		return sign * most, nil
	}
}

// two evaluates two expressions for a point.
func two(p *scored, a, b evaluate) (x, y float64, err error) {
	if x, err = a(p); err == nil {
		y, err = b(p)
	}
	return x, y, err
}

// quotient is 0 if the numerator is 0, whatever the divisor is.
func quotient(left, right evaluate, e *api.Expression) evaluate {
	return func(p *scored) (float64, error) {
		x, err := left(p)
		if err != nil || x == 0 {
			return 0, err
		}
		y, err := right(p)
		switch z := x / y; {
		case err != nil:
			return 0, err
		case y == 0 && e.HasNumber:
			return e.Number, nil
		case !isFinite(z):
			return 0, api.Errorf(api.KindInvalid, "%v divided by %v is %v", x, y, z)
		default:
			return z, nil
		}
	}
}

func power(base, exponent evaluate) evaluate {
	return func(p *scored) (float64, error) {
		x, y, err := two(p, base, exponent)
		if err != nil {
			return 0, err
		}
		z := math.Pow(x, y)
		if !isFinite(z) {
			return 0, api.Errorf(api.KindInvalid, "%v to the power of %v is %v", x, y, z)
		}
		return z, nil
	}
}

// decay compiles a function that is 1 at the target and falls with the distance from the target. At
// a distance of one scale, its value is the midpoint. It falls linearly down to 0, exponentially,
// or like a bell curve.
func decay(args []evaluate, e *api.Expression) evaluate {
	scale, midpoint := api.DefaultScale, api.DefaultMidpoint
	if e.HasNumber {
		scale = e.Number
	}
	if e.Midpoint != nil {
		midpoint = *e.Midpoint
	}
	target := evaluate(func(*scored) (float64, error) { return 0, nil })
	if len(args) > 1 {
		target = args[1]
	}
	return func(p *scored) (float64, error) {
		x, center, err := two(p, args[0], target)
		if err != nil {
			return 0, err
		}
		scales := math.Abs(x-center) / scale
		switch e.Kind {
		case api.ExprLinDecay:
			return max(1-(1-midpoint)*scales, 0), nil
		case api.ExprExpDecay:
			return math.Pow(midpoint, scales), nil
		default:
			return math.Pow(midpoint, scales*scales), nil
		}
	}
}
