package documents

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// Ranker ranks the points that match q.Filter like memories. whole is false if some of the best
// points were deleted before it could read them.
type Ranker func(ctx context.Context, q api.MemoryQuery) (hits []backend.MemoryHit, whole bool, err error)

// roundsMax is how often a search ranks passages before it gives up.
const roundsMax = 100

// Search returns the best passages of current revisions.
//
// It ranks passages in rounds, and reads the heads of their documents after each round. The next
// round leaves out the other revisions of these documents. A round counts if the heads of all its
// hits were read before it, and if no head has changed when they are read again after it. These
// revisions were then complete during the whole round. Without writes, the second round counts.
func (s Store) Search(ctx context.Context, rank Ranker, q api.DocumentQuery) ([]api.DocumentHit, error) {
	limit := cmp.Or(q.Limit, api.DefaultDocumentHits)
	round := api.MemoryQuery{Text: q.Text, Limit: limit, MinScore: q.MinScore, Select: api.Selection{Payload: true}}
	before := map[string]head{} // a document that does not exist has the zero head
	for i := range roundsMax {
		round.Filter = schema.Both(currentPassages(q.Prefix, before), q.Filter)
		hits, whole, err := rankPassages(ctx, rank, round)
		if err != nil {
			return nil, err
		}
		after, err := s.revisions(ctx, before, hits)
		if err != nil {
			return nil, err
		}
		best := hits[:min(len(hits), limit)]
		for _, h := range best {
			_, known := before[h.Document]
			whole = whole && known
		}
		for name, h := range before {
			whole = whole && after[name].Write == h.Write
		}
		if whole {
			return results(best), nil
		}
		if slices.ContainsFunc(best, func(h hit) bool { return h.Revision != after[h.Document].Revision }) {
			// A running write may have passages of many documents. More hits reveal them in fewer rounds.
			round.Limit = s.within(min(2*round.Limit, api.MaxMemories))
		}
		before = after
		if i == 0 {
			ctx = reqctx.WithoutResponseBudget(ctx) // the hits of a later round replace these
		}
	}
	return nil, &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
		Text: "the documents that fit the text change too often for a search: try again"}
}

type hit struct {
	passage
	score float64
}

func rankPassages(ctx context.Context, rank Ranker, q api.MemoryQuery) (hits []hit, whole bool, err error) {
	found, whole, err := rank(ctx, q)
	hits = make([]hit, len(found))
	for i := 0; i < len(found) && err == nil; i++ {
		hits[i].score = found[i].Score
		hits[i].passage, err = decode[passage](&found[i].Record)
	}
	return hits, whole, err
}

// currentPassages selects the passages with a prefix, without other revisions of known documents.
func currentPassages(prefix string, known map[string]head) *api.Filter {
	f := selected(kindPassage, prefix)
	f.MustNot = []api.Condition{{IsEmpty: RevisionKey}} // the point of a client may have the same kind
	if len(known) == 0 {
		return f
	}
	names := slices.Sorted(maps.Keys(known))
	revisions := make([]string, len(names))
	for i, name := range names {
		revisions[i] = known[name].Revision // the hash includes the name
	}
	f.MustNot = append(f.MustNot, api.Condition{Filter: &api.Filter{
		Must: []api.Condition{oneOf(NameKey, names)}, MustNot: []api.Condition{oneOf(RevisionKey, revisions)}}})
	return f
}

// revisions reads the heads of the known documents and of the documents of some hits.
func (s Store) revisions(ctx context.Context, known map[string]head, hits []hit) (map[string]head, error) {
	all := make(map[string]head, len(known))
	for name := range known {
		all[name] = head{}
	}
	for i := range hits {
		all[hits[i].Document] = head{}
	}
	existing, err := s.heads(ctx, slices.Collect(maps.Keys(all)), NameKey, RevisionKey, "write")
	maps.Copy(all, existing)
	return all, err
}

func results(hits []hit) []api.DocumentHit {
	all := make([]api.DocumentHit, len(hits))
	for i, h := range hits {
		all[i] = api.DocumentHit{Document: h.Document, Text: h.Text, Score: h.score, Heading: h.Heading,
			Line: h.Line, Page: h.Page, Metadata: h.Metadata}
	}
	return all
}
