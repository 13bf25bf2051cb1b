package api

import (
	"encoding/json"
	"slices"
	"strings"
)

// Query asks for points. At most one of Nearest, Recommend, Discover, Context, Feedback, Text,
// OrderBy, Fusion, Formula and Sample is set, and decides how the points are ranked. If none is
// set, the points are listed in ascending order of their ids. If a query computes no scores, its
// hits have the score 1.
//
// If Prefetch is set, only the points that the prefetched queries find are ranked. Prefetched
// queries may prefetch in turn. Fusion and Formula need Prefetch. Filter also applies to the
// prefetched queries.
//
// Points that serve as examples by their id are left out of all results of the query and its
// prefetches, unless Lookup names another collection.
type Query struct {
	Nearest   *Example       // nearest to this vector; if a point is given by id, it is left out
	MMR       *MMR           // with Nearest: also different from one another
	Recommend *Recommend     // similar to some examples and different from others
	Discover  *Discover      // similar to a target, within a context
	Context   *[]ContextPair // on the right side of pairs of examples
	Feedback  *Feedback      // near a target, and similar to the examples that were rated best
	Text      *TextQuery     // by the words at the payload path in Using
	OrderBy   *OrderBy       // in the order of a payload value
	Fusion    *Fusion        // by their ranks in the prefetched lists
	Formula   *Formula       // by a computed score
	Sample    bool           // a random sample

	Prefetch []Query // their Select, PrefetchScores, Explain and Failure are ignored
	Using    string  // name of the vectors to compare; "" is the default one
	Lookup   *Lookup // where to look up examples that are given by id; nil: in this collection

	Filter         *Filter
	Limit          int // 0: DefaultLimit
	Offset         int
	ScoreThreshold *float32 // only hits that are strictly nearer than this; fusion and formula also allow an equal score
	Params         SearchParams
	Select         Selection
	PrefetchScores bool         // fill in Hit.Prefetch
	Explain        *Explanation // if not nil, it is filled in
	// Failure is for the queries of a batch. If it is not nil, a mistake in this query is stored
	// there, and the other queries still run.
	Failure *QueryFailure

	// ShardKeys selects the keys to search; nil: all. Prefetches cannot have their own.
	ShardKeys *ShardSelector

	Shard *ShardQuery // nil: the query comes from a client
}

// Scores reports whether the query computes a score for each hit.
func (q *Query) Scores() bool {
	return q.Compares() || q.Text != nil || q.Fusion != nil || q.Formula != nil
}

// Compares reports whether the query ranks points by comparing vectors.
func (q *Query) Compares() bool {
	return q.Nearest != nil || q.Recommend != nil || q.Discover != nil || q.Context != nil || q.Feedback != nil
}

// ShardQuery marks a query to one shard of a distributed collection. The caller merges the results
// of all shards and then skips Offset hits, so the result of a shard still contains these hits. The
// vectors of the examples are already in the form in which the collection compares them.
type ShardQuery struct {
	Exclude []PointID       // points to leave out
	Blend   bool            // the vector to search for combines several examples
	Tokens  *WeightedTokens // with Query.Text: the text, weighted by the statistics of all shards
}

// MaxPrefetchDepth is how deep prefetches may nest. MaxPrefetches is how many a query may have in
// total.
const (
	MaxPrefetchDepth = 64
	MaxPrefetches    = 1_000
)

// Example is a vector to compare with: either the vector of a point, or the given one.
type Example struct {
	ID     *PointID // nil: Vector is given
	Vector Vector
}

// Near returns an example with a dense vector. The example uses the slice values without copying
// it.
func Near(values []float32) *Example { return &Example{Vector: Dense(values)} }

// NearPoint returns an example with the vector of a point.
func NearPoint(id PointID) *Example { return &Example{ID: &id} }

// Lookup says where to find the vectors of examples that are given by id.
type Lookup struct {
	Collection string
	Vector     *string        // name of the vectors; nil: the query's Using
	ShardKeys  *ShardSelector // nil: all
}

// MMR reorders the nearest points by maximal marginal relevance (Carbonell, Goldstein: SIGIR 1998).
// For each rank, it picks the point that has the highest value of (1 - Diversity) times its
// similarity to the query, minus Diversity times its greatest similarity to a point picked before.
type MMR struct {
	Diversity  float32 // from 0 to 1
	Candidates int     // number of nearest points to choose from, up to MaxMMRCandidates; 0: the query's limit
}

// The defaults and limits of MMR.
const (
	DefaultDiversity = 0.5
	MaxMMRCandidates = 16384
)

// Recommend asks for points that are similar to the positive examples and different from the
// negative ones.
type Recommend struct {
	Positive []Example
	Negative []Example
	Strategy RecommendStrategy
}

// MaxExamples is the maximum number of examples in one query, and of pairs in one context.
const MaxExamples = 10_000

// RecommendStrategy says how the similarities to the examples make up a score. AverageVector uses
// the collection's score. For the other strategies, the similarity is the dot product, the negated
// L1 distance or the negated square of the L2 distance, so that larger is nearer.
type RecommendStrategy uint8

// The strategies.
const (
	// AverageVector compares points with a single vector. Without negative examples, this is the
	// mean P of the positive ones. Otherwise it is 2P - N, where N is the mean of the negative
	// ones. For multivectors, it has all rows of the positive examples, and the negated rows of the
	// negative ones.
	AverageVector RecommendStrategy = iota
	// BestScore uses the nearest example. The score is s(similarity) for a positive example and
	// -s(similarity) for a negative one, with s(x) = 0.5 (x/(1+|x|) + 1).
	BestScore
	// SumScores adds the similarities to the positive examples and subtracts those to the negative
	// ones.
	SumScores
)

// Discover asks for the points that are nearer to the positive than to the negative example in as
// many pairs as possible. Among these, the points nearest to the target come first. Each pair adds
// 1 to the score if the point is nearer to its positive example, and subtracts 1 if it is nearer to
// its negative one. The target adds s(similarity), with s as in BestScore.
type Discover struct {
	Target  Example
	Context []ContextPair
}

// ContextPair has an example to be near to and one to be far from.
//
// A query by Context scores each point by how far it is on the wrong side of the pairs. It adds up
// f(min(positive - negative - ContextMargin, 0)) over all pairs, where f(x) = x / (1 + |x|), and
// positive and negative are the similarities to the examples.
type ContextPair struct {
	Positive Example
	Negative Example
}

// ContextMargin is how much nearer the positive example must be for a point to be on the side of
// the positive example.
const ContextMargin = 0x1p-23

// Feedback improves a search for Target with ratings of some examples, such as the scores that a
// more expensive model has given to the first hits.
//
// The score of a point begins as A times its similarity to Target. Each pair of examples whose
// ratings differ by d > 0 adds C * d^B * (better - worse), where better and worse are the point's
// similarities to the two examples. Similarities are as for RecommendStrategy.
type Feedback struct {
	Target   Example
	Examples []RatedExample // from 1 to MaxRatedExamples
	A, B, C  float32        // B must not be negative
}

// MaxRatedExamples is the maximum number of examples in a Feedback. It is lower than MaxExamples,
// because every pair of them counts.
const MaxRatedExamples = 1_000

// RatedExample is an example with its rating. Higher is more relevant.
type RatedExample struct {
	Example
	Rating float32
}

// OrderBy orders points by the number or the time at a payload path. The path needs an index that
// supports ranges. A point with several values occurs once for each of them. A point without a
// value is left out.
type OrderBy struct {
	Key        string
	Descending bool
	StartFrom  *OrderValue // first value to return; nil: start at the lowest, or at the highest if Descending
}

// OrderValue is a number or a time by which points are ordered.
type OrderValue struct {
	Kind  OrderKind
	Int   int64   // OrderInt; OrderTime: microseconds since the Unix epoch
	Float float64 // OrderFloat
}

// OrderKind is the type of an OrderValue.
type OrderKind uint8

// The kinds of values to order by.
const (
	OrderInt OrderKind = iota
	OrderFloat
	OrderTime
)

// Fusion merges the prefetched lists.
type Fusion struct {
	Method  FusionMethod
	K       int       // only for ReciprocalRank; 0: DefaultRankConstant
	Weights []float32 // one for each list; nil: all 1
}

// FusionMethod is a method to merge lists.
type FusionMethod uint8

// The fusion methods.
const (
	// ReciprocalRank adds up 1 / ((rank + 1) / weight + K - 1) over the lists, with ranks counted from
	// 0 (Cormack, Clarke, Buettcher: SIGIR 2009).
	ReciprocalRank FusionMethod = iota
	// DistributionScore adds up normalized scores. In each list, the score three standard deviations
	// below the mean becomes 0, and the score three standard deviations above it becomes 1. If all
	// scores of a list are equal, they become 0.5. Scores for which smaller is nearer are negated
	// first. Each normalized score is multiplied by the weight of its list.
	DistributionScore
)

// DefaultRankConstant is the default K of a reciprocal rank fusion, and MaxRankConstant the
// largest.
const (
	DefaultRankConstant = 2
	MaxRankConstant     = MaxLimit
)

// Formula scores points by an expression. Defaults has JSON values for payload paths and scores
// ("$score", "$score[1]") that a point lacks. A missing score without a default is 0. It is an
// error if any other value is missing and has no default, if a value has the wrong type, or if the
// score is not a finite number.
type Formula struct {
	Expression Expression
	Defaults   map[string]json.RawMessage
}

// Expression is a node of a formula. Most fields are used only by some kinds.
type Expression struct {
	Kind ExpressionKind
	// Number is the value of ExprNumber, the scale of a decay, and the result of a division by zero in
	// ExprDiv.
	Number    float64
	HasNumber bool         // with ExprDiv and the decays: Number is set
	Score     int          // ExprScore: index of the prefetch
	Key       string       // ExprValue, ExprTimeKey and ExprGeoDistance: a payload path
	Origin    GeoPoint     // ExprGeoDistance
	Time      int64        // ExprTime: microseconds since the Unix epoch
	Condition *Condition   // ExprCondition
	Args      []Expression // operands; the decays have the value and, optionally, the target
	Midpoint  *float64     // decays: the result at a distance of one scale from the target; nil: DefaultMidpoint
}

// The default midpoint and scale of decays.
const (
	DefaultMidpoint = 0.5
	DefaultScale    = 1.0
)

// MaxExpressions is the maximum number of nodes in a formula. A condition counts as one.
const MaxExpressions = 10_000

// ExpressionKind says what a node of a formula computes.
type ExpressionKind uint8

// The kinds of nodes.
const (
	ExprNumber      ExpressionKind = iota
	ExprScore                      // score from a prefetch
	ExprValue                      // the number at a payload path; null counts as missing, [x] as x
	ExprCondition                  // 1 if a condition holds, else 0
	ExprGeoDistance                // meters from Origin to the place at a payload path
	ExprTime                       // seconds since the Unix epoch
	ExprTimeKey                    // the time at a payload path, in seconds since the Unix epoch
	ExprSum
	ExprMult
	ExprNeg
	ExprAbs
	ExprDiv
	ExprSqrt
	ExprPow
	ExprExp
	ExprLog10
	ExprLn
	ExprLinDecay
	ExprExpDecay
	ExprGaussDecay
	ExprMax
	ExprMin
	ExprAcosh
)

// Groups asks for the best hits of the best groups. The points with the same value at a payload
// path form a group. A point with several values belongs to several groups.
type Groups struct {
	Query            // Offset must be 0; Limit is the number of groups
	By        string // payload path; only strings and integers form groups
	Size      int    // hits per group; 0: DefaultGroupSize
	WithPoint *GroupLookup
}

// GroupLookup adds a point of another collection to each group: the point whose id is the group's
// value.
type GroupLookup struct {
	Collection string
	Select     Selection
	ShardKeys  *ShardSelector // nil: the same as for the query, if the collection has keys
}

// DefaultGroupSize is the default number of hits per group.
const DefaultGroupSize = 3

// Group is a value with the best points that have it, the best first.
type Group struct {
	Value Scalar
	Hits  []Hit
	Point *Record // nil if it does not exist or was not asked for
}

// Facet asks how many points have each value at a payload path. The path needs an index that
// supports matches.
type Facet struct {
	Key       string
	Limit     int
	Filter    *Filter
	ShardKeys *ShardSelector // nil: all
	// Keywords is for the server itself. With it, the result has the first of these values in the
	// order of their bytes, and the path needs a keyword index.
	Keywords *Keywords
}

// Keywords chooses the strings that meet all of its conditions.
type Keywords struct {
	Prefix string
	After  string   // only higher strings, so never the empty one
	Among  []string // ascending and distinct; nil: any
}

// Has reports whether a string is chosen.
func (k *Keywords) Has(s string) bool {
	_, listed := slices.BinarySearch(k.Among, s)
	return s > k.After && strings.HasPrefix(s, k.Prefix) && (listed || k.Among == nil)
}

// FacetHit is a value with the number of points that have it.
type FacetHit struct {
	Value Scalar
	Count int
}

// Matrix asks for the nearest neighbors of each point in a sample, within the sample.
type Matrix struct {
	Sample    int // number of points, from 2 to MaxMatrixSample
	Limit     int // neighbors per point
	Filter    *Filter
	Using     string
	ShardKeys *ShardSelector // nil: all
}

// The default and limits of a Matrix.
const (
	DefaultMatrixSample = 10
	DefaultMatrixLimit  = 3
	MaxMatrixSample     = 10_000
)

// MatrixRow has the neighbors of one point, the nearest first. Their Records have only an id.
type MatrixRow struct {
	ID        PointID
	Neighbors []Hit
}

// Explanation describes how a search was done. Its numbers are sums over all shards and prefetches.
type Explanation struct {
	Plans      []string `json:"plans"`      // one for each shard and prefetch that ran
	Matching   int      `json:"matching"`   // points that match the filter, perhaps estimated; all points if there is no filter
	Candidates int      `json:"candidates"` // points compared at full precision
	Visited    int      `json:"visited"`    // points compared by codes
	Exact      bool     `json:"exact"`      // the result is certainly exact
}
