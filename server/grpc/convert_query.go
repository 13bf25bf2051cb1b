package grpcserver

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
)

// limitOf returns the given limit. If it is nil, limitOf returns the default value, which is
// otherwise.
func limitOf(given *uint64, otherwise int) int {
	if given == nil {
		return otherwise
	}
	return number(*given)
}

// paramsOf decodes the parameters of a search. Qdrant's parameter acorn is ignored, because it only
// chooses the algorithm.
func paramsOf(m *qdrant.SearchParams) (out api.SearchParams, err error) {
	if m == nil {
		return out, nil
	}
	if m.HnswEf != nil {
		if out.HNSWEf = number(m.GetHnswEf()); out.HNSWEf < 1 {
			return out, outOfRange("params.hnsw_ef", 0, "1 or larger")
		}
	}
	out.Exact, out.IndexedOnly = m.GetExact(), m.GetIndexedOnly()
	if q := m.GetQuantization(); q != nil {
		if o := q.Oversampling; o != nil && !(*o >= 1) {
			return out, outOfRange("params.quantization.oversampling", *o, "1 or larger")
		}
		out.Quantization = api.QuantizationParams{Ignore: q.GetIgnore(), ByCodes: q.Rescore != nil && !*q.Rescore,
			Oversampling: q.GetOversampling()}
	}
	if idf := m.GetIdf(); idf != nil {
		out.IDF = &api.IDFParams{}
		if out.IDF.Corpus, err = filterOf(idf.GetCorpus()); err != nil {
			return out, fmt.Errorf("params.idf.corpus: %w", err)
		}
	}
	more, err := newer[newerSearchParams](m)
	if dims := more.MaxSparseDims; dims != nil {
		if out.MaxSparseDims = number(*dims); out.MaxSparseDims < 1 {
			return out, outOfRange("params.max_sparse_dims", 0, "1 or larger")
		}
	}
	return out, err
}

// nearFields are the fields that all queries share.
type nearFields interface {
	GetFilter() *qdrant.Filter
	GetParams() *qdrant.SearchParams
}

// near decodes the fields that all queries share.
func near(m nearFields, threshold *float32) (q api.Query, err error) {
	q.ScoreThreshold = threshold
	if q.Filter, err = filterOf(m.GetFilter()); err != nil {
		return q, err
	}
	q.Params, err = paramsOf(m.GetParams())
	return q, err
}

// lookupOf decodes where the vectors of examples are looked up.
func (c *call) lookupOf(m *qdrant.LookupLocation) (*api.Lookup, error) {
	if m == nil {
		return nil, nil
	}
	keys, err := selectorOf(m)
	if err != nil {
		return nil, err
	}
	name, err := c.authorize(m.GetCollectionName(), auth.Read, auth.ScopeTenant)
	if err != nil {
		return nil, fmt.Errorf("lookup_from: %w", err)
	}
	return &api.Lookup{Collection: name, Vector: m.VectorName, ShardKeys: keys}, nil
}

// queryFields are the fields that queries, group queries and prefetch queries share.
type queryFields interface {
	nearFields
	GetPrefetch() []*qdrant.PrefetchQuery
	GetQuery() *qdrant.Query
	GetUsing() string
	GetLookupFrom() *qdrant.LookupLocation
}

// tree decodes a query with all its prefetch queries. left is how many more
// prefetch queries are allowed.
func (c *call) tree(m queryFields, threshold *float32, limit *uint64, depth int, left *int) (q api.Query, err error) {
	if depth > api.MaxPrefetchDepth {
		return q, api.Errorf(api.KindUnprocessable, "prefetch: nested deeper than %d", api.MaxPrefetchDepth)
	}
	if *left -= len(m.GetPrefetch()); *left < 0 {
		return q, api.Errorf(api.KindUnprocessable, "prefetch: more than %d in one query", api.MaxPrefetches)
	}
	if q, err = near(m, threshold); err != nil {
		return q, err
	}
	q.Limit, q.Using = limitOf(limit, api.DefaultLimit), m.GetUsing()
	if q.Lookup, err = c.lookupOf(m.GetLookupFrom()); err != nil {
		return q, err
	}
	if err := setForm(&q, m.GetQuery()); err != nil {
		return q, err
	}
	for i, p := range m.GetPrefetch() {
		inner, err := c.tree(p, p.ScoreThreshold, p.Limit, depth+1, left)
		if err != nil {
			return q, fmt.Errorf("prefetch[%d]: %w", i, err)
		}
		q.Prefetch = append(q.Prefetch, inner)
	}
	return q, nil
}

func (c *call) queryOf(m *qdrant.QueryPoints) (q api.Query, err error) {
	left := api.MaxPrefetches
	if q, err = c.tree(m, m.ScoreThreshold, m.Limit, 0, &left); err != nil {
		return q, err
	}
	q.Offset = number(m.GetOffset())
	q.Select = selectionOf(m.GetWithPayload(), m.GetWithVectors(), false)
	more, err := newer[newerQueryPoints](m)
	if with := more.WithPrefetchScores; with != nil && with.Enable != nil {
		q.PrefetchScores = *with.Enable
	}
	return q, err
}

// setForm decodes the query's form, which says how it ranks points.
func setForm(q *api.Query, m *qdrant.Query) (err error) {
	switch form := m.GetVariant().(type) {
	case nil:
		err = setNewerForm(q, m)
	case *qdrant.Query_Nearest:
		err = setNearest(q, form.Nearest)
	case *qdrant.Query_NearestWithMmr:
		err = setNearest(q, form.NearestWithMmr.GetNearest())
		mmr := form.NearestWithMmr.GetMmr()
		q.MMR = &api.MMR{Diversity: api.DefaultDiversity, Candidates: number(uint64(mmr.GetCandidatesLimit()))}
		if mmr != nil && mmr.Diversity != nil {
			q.MMR.Diversity = mmr.GetDiversity()
		}
	case *qdrant.Query_Recommend:
		q.Recommend = &api.Recommend{}
		if q.Recommend.Positive, err = examplesOf("positive", form.Recommend.GetPositive()); err != nil {
			return err
		}
		if q.Recommend.Negative, err = examplesOf("negative", form.Recommend.GetNegative()); err != nil {
			return err
		}
		q.Recommend.Strategy, err = strategyOf(form.Recommend.GetStrategy())
	case *qdrant.Query_Discover:
		q.Discover = &api.Discover{}
		if q.Discover.Target, err = exampleOf("target", form.Discover.GetTarget()); err != nil {
			return err
		}
		q.Discover.Context, err = pairsOf(form.Discover.GetContext())
	case *qdrant.Query_Context:
		var pairs []api.ContextPair
		pairs, err = pairsOf(form.Context)
		q.Context = &pairs
	case *qdrant.Query_RelevanceFeedback:
		q.Feedback, err = feedbackOf(form.RelevanceFeedback)
	case *qdrant.Query_OrderBy:
		q.OrderBy, err = orderByOf(form.OrderBy)
	case *qdrant.Query_Fusion:
		switch form.Fusion {
		case qdrant.Fusion_RRF:
			q.Fusion = &api.Fusion{Method: api.ReciprocalRank}
		case qdrant.Fusion_DBSF:
			q.Fusion = &api.Fusion{Method: api.DistributionScore}
		default:
			err = api.Errorf(api.KindInvalid, "fusion: unknown method %d", form.Fusion)
		}
	case *qdrant.Query_Rrf:
		q.Fusion = &api.Fusion{Method: api.ReciprocalRank, Weights: form.Rrf.GetWeights()}
		if form.Rrf.K != nil {
			if q.Fusion.K = number(uint64(form.Rrf.GetK())); q.Fusion.K < 1 {
				err = outOfRange("rrf.k", 0, "1 or larger")
			}
		}
	case *qdrant.Query_Sample:
		q.Sample = true
	case *qdrant.Query_Formula:
		q.Formula, err = formulaOf(form.Formula)
	default:
		err = api.Errorf(api.KindUnsupported, "query: %T is not offered by this server", form)
	}
	return err
}

// setNewerForm decodes the forms of newerQuery. The query may also have no form at all.
func setNewerForm(q *api.Query, m *qdrant.Query) error {
	form, err := newer[newerQuery](m)
	if form.DBSF != nil {
		q.Fusion = &api.Fusion{Method: api.DistributionScore, Weights: form.DBSF.Weights}
	}
	if text := form.Text; text != nil {
		q.Text = &api.TextQuery{}
		if text.Query != nil {
			q.Text.Text = *text.Query
		}
		if text.BM25 != nil {
			q.Text.K, q.Text.B = text.BM25.K, text.BM25.B
		}
		if !utf8.ValidString(q.Text.Text) {
			return api.Errorf(api.KindInvalid, "text.query: is not valid UTF-8")
		}
	}
	return err
}

func feedbackOf(m *qdrant.RelevanceFeedbackInput) (_ *api.Feedback, err error) {
	naive := m.GetStrategy().GetNaive()
	if naive == nil {
		return nil, missing("relevance_feedback.strategy")
	}
	f := &api.Feedback{A: naive.GetA(), B: naive.GetB(), C: naive.GetC()}
	if f.Target, err = exampleOf("relevance_feedback.target", m.GetTarget()); err != nil {
		return nil, err
	}
	for i, item := range m.GetFeedback() {
		example, err := exampleOf(fmt.Sprintf("relevance_feedback.feedback[%d].example", i), item.GetExample())
		if err != nil {
			return nil, err
		}
		f.Examples = append(f.Examples, api.RatedExample{Example: example, Rating: item.GetScore()})
	}
	return f, nil
}

func setNearest(q *api.Query, in *qdrant.VectorInput) error {
	example, err := exampleOf("nearest", in)
	q.Nearest = &example
	return err
}

func strategyOf(s qdrant.RecommendStrategy) (api.RecommendStrategy, error) {
	switch s {
	case qdrant.RecommendStrategy_AverageVector:
		return api.AverageVector, nil
	case qdrant.RecommendStrategy_BestScore:
		return api.BestScore, nil
	case qdrant.RecommendStrategy_SumScores:
		return api.SumScores, nil
	}
	return 0, api.Errorf(api.KindInvalid, "strategy: unknown strategy %d", s)
}

func pairsOf(m *qdrant.ContextInput) ([]api.ContextPair, error) {
	out := make([]api.ContextPair, len(m.GetPairs()))
	for i, pair := range m.GetPairs() {
		var err error
		if out[i].Positive, err = exampleOf(fmt.Sprintf("context[%d].positive", i), pair.GetPositive()); err != nil {
			return nil, err
		}
		if out[i].Negative, err = exampleOf(fmt.Sprintf("context[%d].negative", i), pair.GetNegative()); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func orderByOf(m *qdrant.OrderBy) (*api.OrderBy, error) {
	if m == nil {
		return nil, nil
	}
	out := &api.OrderBy{Key: m.GetKey(), Descending: m.GetDirection() == qdrant.Direction_Desc}
	switch from := m.GetStartFrom().GetValue().(type) {
	case nil:
	case *qdrant.StartFrom_Integer:
		out.StartFrom = &api.OrderValue{Kind: api.OrderInt, Int: from.Integer}
	case *qdrant.StartFrom_Float:
		if math.IsNaN(from.Float) || math.IsInf(from.Float, 0) {
			return nil, api.Errorf(api.KindInvalid, "order_by.start_from: %v is not a finite number", from.Float)
		}
		out.StartFrom = &api.OrderValue{Kind: api.OrderFloat, Float: from.Float}
	case *qdrant.StartFrom_Timestamp:
		t, err := timeBound(from.Timestamp)
		if err != nil {
			return nil, err
		}
		out.StartFrom = &api.OrderValue{Kind: api.OrderTime, Int: int64(t)}
	case *qdrant.StartFrom_Datetime:
		t, err := datetimeOf("order_by.start_from", from.Datetime)
		if err != nil {
			return nil, err
		}
		out.StartFrom = &api.OrderValue{Kind: api.OrderTime, Int: int64(t)}
	}
	return out, nil
}

func datetimeOf(field, text string) (api.Datetime, error) {
	t, ok := api.ParseDatetime(text)
	if !ok {
		return 0, api.Errorf(api.KindInvalid, "%s: %.60q is no date and time, expected one as 2026-08-04T12:30:59Z",
			field, text)
	}
	return t, nil
}

func formulaOf(m *qdrant.Formula) (*api.Formula, error) {
	out := &api.Formula{}
	left := api.MaxExpressions
	var err error
	if out.Expression, err = expressionOf(m.GetExpression(), &left); err != nil {
		return nil, err
	}
	for key, value := range m.GetDefaults() {
		if out.Defaults == nil {
			out.Defaults = map[string]json.RawMessage{}
		}
		if out.Defaults[key], err = appendValue(nil, value, 0); err != nil {
			return nil, fmt.Errorf("formula.defaults.%.60s: %w", key, err)
		}
	}
	return out, nil
}

// expressionOf decodes a node of a formula. left is how many more nodes are
// allowed.
func expressionOf(m *qdrant.Expression, left *int) (e api.Expression, err error) {
	if *left--; *left < 0 {
		return e, api.Errorf(api.KindUnprocessable, "formula: more than %d expressions", api.MaxExpressions)
	}
	args := func(kind api.ExpressionKind, operands ...*qdrant.Expression) {
		e.Kind, e.Args = kind, make([]api.Expression, len(operands))
		for i := range operands {
			if err == nil {
				e.Args[i], err = expressionOf(operands[i], left)
			}
		}
	}
	decay := func(kind api.ExpressionKind, p *qdrant.DecayParamsExpression) {
		if p.GetTarget() != nil {
			args(kind, p.GetX(), p.GetTarget())
		} else {
			args(kind, p.GetX())
		}
		if p != nil && p.Scale != nil {
			e.Number, e.HasNumber = float64(p.GetScale()), true
		}
		if p != nil && p.Midpoint != nil {
			midpoint := float64(p.GetMidpoint())
			e.Midpoint = &midpoint
		}
	}
	switch node := m.GetVariant().(type) {
	case *qdrant.Expression_Constant:
		e.Number = float64(node.Constant)
	case *qdrant.Expression_Variable:
		err = setVariable(&e, node.Variable)
	case *qdrant.Expression_Condition:
		var condition api.Condition
		condition, err = conditionOf(node.Condition)
		if err == nil {
			err = (&api.Filter{Must: []api.Condition{condition}}).Check()
		}
		e.Kind, e.Condition = api.ExprCondition, &condition
	case *qdrant.Expression_GeoDistance:
		e.Kind, e.Origin, e.Key = api.ExprGeoDistance, geoPointOf(node.GeoDistance.GetOrigin()), node.GeoDistance.GetTo()
	case *qdrant.Expression_Datetime:
		var t api.Datetime
		t, err = datetimeOf("formula.datetime", node.Datetime)
		e.Kind, e.Time = api.ExprTime, int64(t)
	case *qdrant.Expression_DatetimeKey:
		e.Kind, e.Key = api.ExprTimeKey, node.DatetimeKey
	case *qdrant.Expression_Mult:
		args(api.ExprMult, node.Mult.GetMult()...)
	case *qdrant.Expression_Sum:
		args(api.ExprSum, node.Sum.GetSum()...)
	case *qdrant.Expression_Div:
		args(api.ExprDiv, node.Div.GetLeft(), node.Div.GetRight())
		if node.Div != nil && node.Div.ByZeroDefault != nil {
			e.Number, e.HasNumber = float64(node.Div.GetByZeroDefault()), true
		}
	case *qdrant.Expression_Neg:
		args(api.ExprNeg, node.Neg)
	case *qdrant.Expression_Abs:
		args(api.ExprAbs, node.Abs)
	case *qdrant.Expression_Sqrt:
		args(api.ExprSqrt, node.Sqrt)
	case *qdrant.Expression_Pow:
		args(api.ExprPow, node.Pow.GetBase(), node.Pow.GetExponent())
	case *qdrant.Expression_Exp:
		args(api.ExprExp, node.Exp)
	case *qdrant.Expression_Log10:
		args(api.ExprLog10, node.Log10)
	case *qdrant.Expression_Ln:
		args(api.ExprLn, node.Ln)
	case *qdrant.Expression_LinDecay:
		decay(api.ExprLinDecay, node.LinDecay)
	case *qdrant.Expression_ExpDecay:
		decay(api.ExprExpDecay, node.ExpDecay)
	case *qdrant.Expression_GaussDecay:
		decay(api.ExprGaussDecay, node.GaussDecay)
	default:
		kind, operands, err := newerOperation(m)
		if err != nil {
			return e, err
		}
		args(kind, operands...)
	}
	return e, err
}

// newerOperation returns the kind and the operands of an expression that newerExpression declares.
func newerOperation(m *qdrant.Expression) (api.ExpressionKind, []*qdrant.Expression, error) {
	switch node, err := newer[newerExpression](m); {
	case err != nil:
		return 0, nil, err
	case node.Acosh != nil:
		return api.ExprAcosh, []*qdrant.Expression{node.Acosh}, nil
	case node.Max != nil:
		return api.ExprMax, node.Max.Operands, nil
	case node.Min != nil:
		return api.ExprMin, node.Min.Operands, nil
	}
	return 0, nil, api.Errorf(api.KindInvalid, "formula: an expression is empty")
}

// setVariable decodes a variable of a formula: $score, $score[i] or a payload path.
func setVariable(e *api.Expression, name string) error {
	const score = "$score"
	rest, isScore := strings.CutPrefix(name, score)
	switch {
	case !isScore && name != "":
		e.Kind, e.Key = api.ExprValue, name
		return nil
	case isScore && rest == "":
		e.Kind = api.ExprScore
		return nil
	case strings.HasPrefix(rest, "[") && strings.HasSuffix(rest, "]"):
		if i, err := strconv.ParseUint(rest[1:len(rest)-1], 10, 16); err == nil {
			e.Kind, e.Score = api.ExprScore, int(i)
			return nil
		}
	}
	return api.Errorf(api.KindInvalid,
		"formula: %.60q is no variable, expected $score, $score[i] or a payload path", name)
}

// groupFields are the fields that all group queries share.
type groupFields interface {
	GetGroupBy() string
	GetWithPayload() *qdrant.WithPayloadSelector
	GetWithVectors() *qdrant.WithVectorsSelector
	GetWithLookup() *qdrant.WithLookup
}

// groupsOf turns a query into a group query. size is the group size, or 0 for the default.
func (c *call) groupsOf(q api.Query, m groupFields, size int) (*api.Groups, error) {
	q.Select = selectionOf(m.GetWithPayload(), m.GetWithVectors(), false)
	if size == 0 {
		size = api.DefaultGroupSize
	}
	out := &api.Groups{Query: q, By: m.GetGroupBy(), Size: size}
	if lookup := m.GetWithLookup(); lookup != nil {
		name, err := c.authorize(lookup.GetCollection(), auth.Read, auth.ScopeTenant)
		if err != nil {
			return nil, fmt.Errorf("with_lookup: %w", err)
		}
		out.WithPoint = &api.GroupLookup{Collection: name,
			Select: selectionOf(lookup.GetWithPayload(), lookup.GetWithVectors(), true)}
	}
	return out, nil
}
