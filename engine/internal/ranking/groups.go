package ranking

import (
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/postings"
)

const (
	// groupSpare is how many hits the first round requests for each hit that the groups can hold.
	groupSpare = 2

	// groupRoundsPlain is the number of rounds that search without an additional filter. Later
	// rounds have a filter that skips points whose groups are full. If there is no payload index on
	// the path of the groups, this filter reads every payload.
	groupRoundsPlain = 2

	// groupHitsMax bounds the number of hits that a later round requests, unless the first round
	// already requests more.
	groupHitsMax = 10_000
	// skippedMax bounds the points without a group that later rounds exclude by their ids.
	skippedMax = 100_000
)

// Groups sorts the hits of a query into groups. The points of a group have the same value at a
// payload path.
//
// It searches in rounds. Each round is a search that requests more hits than the previous round, up
// to a maximum. Later rounds skip points whose groups are all full.
//
// The search ends when all groups are full, or when there are no more points to find. It also ends
// when a round requests the maximum number of hits and makes no progress. A round makes progress if
// it finds a new group, fills a group, or finds points without a value that can form a group.
//
// The next round skips up to skippedMax of the points without such a value. So there are
// at most about as many rounds as groups, plus the few rounds in which the number of requested hits
// grows to the maximum.
//
// If the query prefetches, the first round multiplies the limits of its prefetches by the size of
// the groups, and each later round doubles these limits. There are more points to find as long as a
// prefetch reaches its limit, even if the query drops all of them because of their scores.
type Groups struct {
	of      *api.Groups
	by      payload.Path
	compare func(a, b *api.Hit) int // nil: keep the order in which the hits arrive
	once    bool                    // search only one round
	deeper  bool                    // later rounds raise the limits of the prefetches

	// spellings has the first spelling of each UUID, by its postings.UUIDOrString. It is nil unless
	// filters treat all spellings as equal. They then form one group, or Narrowed would lose hits.
	spellings map[string]string

	groups map[api.Scalar]*api.Group
	placed map[placedHit]struct{}
	least  float32      // the lowest score so far; only for fusion
	ranked []*api.Group // ordered by their best hits
	chosen bool         // the result's groups are final; the fields groups and ranked contain only these groups
	// These are the points that passed a narrowed filter (see Narrowed) although none of their
	// values can form a group. For example, the only value of a point may be 2.5 or true. Later
	// rounds exclude these points.
	without []api.PointID
}

// placedHit is a hit in a group.
type placedHit struct {
	value api.Scalar
	id    api.PointID
}

// NewGroups checks a request for groups. rules says how filters compare the values at a path.
func NewGroups(of *api.Groups, rules func(path string) payload.Rules) (*Groups, error) {
	unprocessable := func(format string, args ...any) error {
		return api.Errorf(api.KindUnprocessable, format, args...)
	}
	switch {
	case of.Size < 1 || of.Size > api.MaxLimit:
		return nil, unprocessable("group_size: value %d invalid, must be from 1 to %d", of.Size, api.MaxLimit)
	case of.Limit < 1 || of.Limit > api.MaxLimit:
		return nil, unprocessable("limit: value %d invalid, must be from 1 to %d", of.Limit, api.MaxLimit)
	case of.Offset != 0:
		return nil, unprocessable("offset: value %d invalid, groups have none", of.Offset)
	}
	by, err := payload.ParsePath(of.By)
	if err != nil {
		return nil, err
	}
	// The ranking of mmr depends on the filter and on the number of candidates, so the hits of
	// different rounds cannot be combined.
	once := of.MMR != nil
	g := &Groups{of: of, by: by, once: once, deeper: len(of.Prefetch) > 0 && !once,
		groups: map[api.Scalar]*api.Group{}, placed: map[placedHit]struct{}{}, least: math.MaxFloat32}
	if rules(by.String()).UUIDs {
		g.spellings = map[string]string{}
	}
	return g, nil
}

// Fill searches until the groups have all the hits that the result needs.
//
// selected contains the payload paths that the request selects. The function compare orders hits.
// It is nil if hits cannot be compared, because their order is random or depends on their positions
// in lists. The function search answers the query q. Its second parameter is an additional filter,
// or nil. It also reports whether a prefetch has reached its limit.
func (g *Groups) Fill(selected payload.Selection, compare func(a, b *api.Hit) int,
	search func(q api.Query, also *api.Filter) (hits []api.Hit, more bool, err error)) error {
	g.compare = compare
	q := g.of.Query
	q.Select = g.needed(selected)
	q.Limit = g.firstLimit()
	most := max(q.Limit, groupHitsMax)
	if len(q.Prefetch) > 0 {
		q.Prefetch = prefetchMore(q.Prefetch, g.of.Size)
	}
	for round := 0; ; round++ {
		var also *api.Filter
		narrow := round >= groupRoundsPlain || g.deeper && round > 0
		if narrow {
			also = g.Narrowed()
		}
		hits, more, err := search(q, also)
		if err != nil {
			return err
		}
		before := g.state()
		if err := g.add(hits, narrow); err != nil {
			return err
		}
		all, widest := len(hits) < q.Limit, q.Limit == most
		if g.deeper {
			all, widest = !more, leastPrefetch(q.Prefetch) >= groupHitsMax
		}
		// A round can fail to make progress for three reasons. Too many points may have no value that
		// can form a group. A query with order_by may return the same few points many times, once
		// for each of their values. Or the query drops the points that its prefetches find.
		stuck := widest && narrow && g.state() == before
		if g.once || all || g.full() || stuck {
			return nil
		}
		if g.deeper {
			q.Prefetch = prefetchMore(q.Prefetch, 2)
		} else {
			q.Limit = min(2*q.Limit, most)
		}
	}
}

// leastPrefetch returns the smallest limit of the queries and of everything that they prefetch.
func leastPrefetch(queries []api.Query) int {
	least := api.MaxLimit
	for i := range queries {
		least = min(least, queries[i].Limit, leastPrefetch(queries[i].Prefetch))
	}
	return least
}

// prefetchMore returns copies of the queries with higher limits. It multiplies the limits of the
// queries and of their own prefetches by the given factor.
func prefetchMore(queries []api.Query, times int) []api.Query {
	queries = slices.Clone(queries)
	for i := range queries {
		q := &queries[i]
		q.Limit = min(q.Limit*times, api.MaxLimit)
		q.Prefetch = prefetchMore(q.Prefetch, times)
	}
	return queries
}

// firstLimit is how many hits the first round asks for.
func (g *Groups) firstLimit() int {
	room := min(g.of.Limit*g.of.Size, api.MaxLimit)
	switch {
	case g.deeper:
		return api.MaxLimit // everything that was prefetched
	case g.of.MMR != nil:
		return min(max(g.of.MMR.Candidates, room), api.MaxLimit)
	}
	return min(groupSpare*room, api.MaxLimit)
}

// needed selects the parts of points that each round must fetch, to find the groups of the points
// and to build the result.
func (g *Groups) needed(selected payload.Selection) api.Selection {
	s := g.of.Select
	// Selecting single elements of an array changes their indexes, so a path with an index needs the
	// whole payload.
	whole := slices.ContainsFunc(append(slices.Clone(selected.Include), g.by), payload.Path.HasIndex)
	switch {
	case whole || len(s.Exclude) > 0 || s.Payload && len(s.Include) == 0:
		s.Include, s.Exclude = nil, nil
	default:
		s.Include = append(slices.Clone(s.Include), g.of.By)
	}
	s.Payload = true
	return s
}

// Narrowed returns a filter for the points that can still change the result. Before the groups of
// the result are chosen, the filter excludes points whose values all belong to full groups.
// Afterwards, the filter accepts only points of groups that are not full.
func (g *Groups) Narrowed() *api.Filter {
	values := []api.Scalar{}
	for _, group := range g.ranked { // not g.groups, whose random order would make equal filters differ
		if g.isFull(group) != g.chosen {
			values = append(values, group.Value)
		}
	}
	match := api.Match{Except: &values}
	if g.chosen {
		match = api.Match{Any: &values}
	}
	f := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: g.of.By, Match: &match}}}}
	if len(g.without) > 0 {
		f.MustNot = []api.Condition{{HasID: &g.without}}
	}
	return f
}

func (g *Groups) isFull(group *api.Group) bool { return len(group.Hits) == g.of.Size }

// state returns some counts. At least one of them changes when a round finds a new group, fills a
// group, or excludes another point. If the next round raises the limits of the prefetches, any new
// hit is progress.
func (g *Groups) state() (s struct{ groups, full, without, hits int }) {
	s.groups, s.without = len(g.ranked), len(g.without)
	for _, group := range g.ranked {
		if g.isFull(group) {
			s.full++
		}
		if g.deeper {
			s.hits += len(group.Hits)
		}
	}
	return s
}

// full reports whether the groups of the result are chosen and all of them are full.
func (g *Groups) full() bool {
	return g.chosen && !slices.ContainsFunc(g.ranked, func(group *api.Group) bool { return !g.isFull(group) })
}

// add sorts the hits of one round into their groups. narrowed says whether the round used a
// narrowed filter.
func (g *Groups) add(hits []api.Hit, narrowed bool) error {
	for i := range hits {
		if g.of.Fusion != nil {
			// Fusion scores are comparable within one round only. Hits of later rounds rank behind all
			// earlier ones.
			hits[i].Score = min(hits[i].Score, g.least)
			g.least = hits[i].Score
		}
		values, err := g.values(hits[i].Payload)
		if err != nil {
			return err
		}
		// A filter cannot tell equal ids of several shard keys apart.
		if len(values) == 0 && narrowed && len(g.without) < skippedMax && hits[i].ID.Partition() == 0 {
			g.without = append(g.without, hits[i].ID)
		}
		for _, value := range values {
			g.addTo(value, &hits[i])
		}
	}
	if g.compare != nil {
		slices.SortStableFunc(g.ranked, func(a, b *api.Group) int { return g.compare(&a.Hits[0], &b.Hits[0]) })
	}
	if !g.chosen && len(g.ranked) >= g.of.Limit {
		g.chosen = true
		for _, group := range g.ranked[g.of.Limit:] {
			delete(g.groups, group.Value)
		}
		g.ranked = g.ranked[:g.of.Limit]
	}
	return nil
}

// addTo puts a hit into the group of a value.
func (g *Groups) addTo(value api.Scalar, hit *api.Hit) {
	group := g.groups[value]
	if group == nil {
		if g.chosen {
			return
		}
		group = &api.Group{Value: value}
		g.groups[value] = group
		g.ranked = append(g.ranked, group)
	}
	if _, again := g.placed[placedHit{value, hit.ID}]; again {
		return
	}
	at := len(group.Hits)
	if g.compare != nil {
		at, _ = slices.BinarySearchFunc(group.Hits, hit, func(a api.Hit, b *api.Hit) int { return g.compare(&a, b) })
	}
	if at == g.of.Size {
		return
	}
	group.Hits = slices.Insert(group.Hits, at, *hit)
	g.placed[placedHit{value, hit.ID}] = struct{}{}
	if n := len(group.Hits); n > g.of.Size {
		delete(g.placed, placedHit{value, group.Hits[n-1].ID})
		group.Hits = group.Hits[:n-1]
	}
}

// values returns the distinct values of a payload that can form groups. These are strings and
// integers.
func (g *Groups) values(object []byte) (values []api.Scalar, err error) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return nil, err
	}
	defer parsed.Close()
	g.by.Each(parsed.Root, func(e payload.Value, _ bool) {
		var value api.Scalar
		if text, ok := e.Text(); ok {
			value = api.Scalar{Kind: api.ScalarString, String: g.spelled(string(text))}
		} else if n, ok := e.Int(); ok {
			value = api.Scalar{Kind: api.ScalarInt, Int: n}
		} else {
			return
		}
		if !slices.Contains(values, value) {
			values = append(values, value)
		}
	})
	return values, nil
}

// spelled returns the value of the group to which a text belongs.
func (g *Groups) spelled(text string) string {
	if g.spellings == nil {
		return text
	}
	key := postings.UUIDOrString(text)
	if _, ok := g.spellings[key]; !ok {
		g.spellings[key] = text
	}
	return g.spellings[key]
}

// Result returns the groups and reduces their hits to the selected paths.
func (g *Groups) Result(selected payload.Selection) ([]api.Group, error) {
	groups := make([]api.Group, len(g.ranked))
	for i, group := range g.ranked {
		groups[i] = *group
		for j := range group.Hits {
			hit := &group.Hits[j]
			if !g.of.Select.Payload {
				hit.Payload = nil
				continue
			}
			var err error
			if hit.Payload, err = selected.Of(hit.Payload); err != nil {
				return nil, err
			}
		}
	}
	return groups, nil
}
