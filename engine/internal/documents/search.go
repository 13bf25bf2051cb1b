package documents

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// Ranker ranks the points that match q.Filter like memories.
type Ranker func(ctx context.Context, q api.MemoryQuery) ([]backend.MemoryHit, *memories.Outcome, error)

const (
	// roundsMax is how often a search ranks passages, or a read begins, before it gives up.
	roundsMax = 100
	// refillsMax is how many further rounds a search makes because copies have displaced other hits.
	refillsMax = 10
	// lookalikesMax is how many hits a search skips because they only look like passages.
	lookalikesMax = 5_000
)

var errChanging = &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
	Text: "the documents change too often to be read: try again"}

// Search returns the best passages of current revisions, each text once.
//
// It ranks passages in rounds, and reads the heads of their documents after each round. A round
// counts if these heads name the revisions of its hits, and are older than the round. The revisions
// were then complete during the whole round. Usually the versions of the heads show that, and the
// first round counts. Otherwise the next round leaves out the other revisions of these documents.
// Their heads are older than that round if they have not changed when they are read again after it.
func (s Store) Search(ctx context.Context, rank Ranker, q api.DocumentQuery) (found api.FoundPassages, err error) {
	limit := cmp.Or(q.Limit, api.DefaultDocumentHits)
	round := api.MemoryQuery{Text: q.Text, Limit: limit, MinScore: q.MinScore, Select: api.Selection{Payload: true}}
	filter, err := s.newFileFilter(ctx, &q)
	if err != nil {
		return found, err
	}
	if len(filter.corrections) > 0 { // strict mode must judge the client's filter, not the corrected one
		asked := api.Query{Filter: schema.Both(s.currentPassages(q.Prefix, nil), q.Filter), Limit: limit}
		if err := s.Collection.For(ctx).Strict().Query(&asked); err != nil {
			return found, err
		}
		ctx = reqctx.Composing(ctx)
	}

	before := map[string]head{}  // a document that does not exist has the zero head
	var copied []hit             // the next round leaves out their copies
	var lookalikes []api.PointID // and these points, which are no passages
	var imitators []string       // and the points of these tenants, which have too many of them
	for i, refills := 0, 0; i < roundsMax; i++ {
		current := schema.Both(s.currentPassages(q.Prefix, before), filter.forPassages())
		round.Filter = schema.Both(current, schema.Both(withoutCopies(copied), without(lookalikes)))
		round.Filter = schema.Both(round.Filter, s.withoutTenants(imitators))
		ranked, outcome, err := rank(ctx, round)
		if err != nil {
			return found, err
		}
		hits, others, err := s.passagesAmong(ranked)
		if err != nil {
			return found, err
		}
		lookalikes = append(lookalikes, others...)
		if tenants := s.tenantsOf(ranked, others); len(lookalikes) > lookalikesMax && len(tenants) > 0 {
			imitators, lookalikes = append(imitators, tenants...), nil
		}
		if len(lookalikes) > lookalikesMax {
			return found, api.Errorf(api.KindConflict, "more than %d points look like passages but belong to no document, such as %s: "+
				"delete them, or exclude them by a filter", lookalikesMax, others[0])
		}
		after, err := s.revisions(ctx, before, hits)
		if err != nil {
			return found, err
		}
		outdated := func(h hit) bool { return h.Revision != after[h.Document].Revision }
		distinct := firstOfEach(hits)
		best := distinct[:min(len(distinct), limit)]
		filtered, err := filter.verify(slices.DeleteFunc(slices.Clone(best), outdated), after)
		if err != nil {
			return found, err
		}
		if !filtered {
			copied = nil // the next round may leave out these hits
		} else if len(best) < limit && len(ranked) == round.Limit && (refills < refillsMax || len(others) > 0) {
			copied, refills = firstOfEach(append(copied, distinct...)), refills+1
			round.Limit = min(2*round.Limit, api.MaxMemories)
		} else if !outcome.Lost.Load() && unchanged(before, after) && complete(best, before, after, outcome.Seen) {
			if c := outcome.Counts; c.Waiting > 0 {
				found.Embedding = &api.EmbeddingProgress{Embedded: c.Texts - c.Waiting, Waiting: c.Waiting}
			}
			for i := range best {
				if h := after[best[i].Document]; h.PassageMetadata != nil {
					best[i].Metadata = h.Metadata
				}
			}
			found.Passages, err = s.withCopies(ctx, current, best)
			return found, err
		} else if slices.ContainsFunc(best, outdated) {
			// A running write may have passages of many documents. More hits reveal them in fewer rounds.
			round.Limit = min(2*round.Limit, api.MaxMemories)
		}
		before, copied = after, slices.DeleteFunc(copied, outdated)
		if i == 0 { // the client's query was judged, and the hits of a later round replace these
			ctx = reqctx.Composing(reqctx.WithoutResponseBudget(ctx))
		}
	}
	return found, errChanging
}

// unchanged reports whether no head that was read before a round has changed since.
func unchanged(before, after map[string]head) bool {
	for name, h := range before {
		if after[name].Write != h.Write {
			return false
		}
	}
	return true
}

// complete reports whether the revisions of the hits were complete during their whole round. The
// heads in before must be unchanged.
func complete(hits []hit, before, after map[string]head, seen memories.Seen) bool {
	for i := range hits {
		name := hits[i].Document
		if _, known := before[name]; known {
			continue
		}

		h := after[name]
		if h.Revision != hits[i].Revision || !seen.Includes(h.ids[0], h.version) {
			return false
		}
	}
	return true
}

type hit struct {
	passage
	id    api.PointID
	score float64
}

// passagesAmong returns the passages among ranked points, best first, and the ids of the others.
func (s Store) passagesAmong(ranked []backend.MemoryHit) (hits []hit, others []api.PointID, _ error) {
	for i := range ranked {
		r := &ranked[i]
		switch p, err := decode[passage](&r.Record); {
		case !s.owns(r.ID, &p):
			others = append(others, r.ID)
		case err != nil:
			return nil, nil, err
		default:
			hits = append(hits, hit{p, r.ID, r.Score})
		}
	}
	slices.SortFunc(hits, func(a, b hit) int { return cmp.Or(cmp.Compare(b.score, a.score), byPlace(a, b)) })
	return hits, others, nil
}

func byPlace(a, b hit) int {
	return cmp.Or(cmp.Compare(a.Document, b.Document), cmp.Compare(a.Position, b.Position))
}

// firstOfEach returns the first hit with each text.
func firstOfEach(hits []hit) []hit {
	seen := make(map[string]bool, len(hits))
	return slices.DeleteFunc(slices.Clone(hits), func(h hit) (again bool) {
		again, seen[h.Text] = seen[h.Text], true
		return again
	})
}

// withoutCopies leaves out the other passages with the texts of some hits.
func withoutCopies(hits []hit) *api.Filter {
	if len(hits) == 0 {
		return nil
	}
	hashes, others := copiesOf(hits)
	others.Must = []api.Condition{oneOf(HashKey, hashes)}
	return &api.Filter{MustNot: []api.Condition{{Filter: others}}}
}

// copiesOf returns the hashes of some hits, and a filter for all points except the hits.
func copiesOf(hits []hit) (hashes []string, others *api.Filter) {
	ids := make([]api.PointID, len(hits))
	for i, h := range hits {
		ids[i], hashes = h.id, append(hashes, h.Hash)
	}
	return hashes, without(ids)
}

// without returns a filter that leaves out some points, or nil if there are none.
func without(ids []api.PointID) *api.Filter {
	if len(ids) == 0 {
		return nil
	}
	return &api.Filter{MustNot: []api.Condition{{HasID: &ids}}}
}

// tenantsOf returns the tenants of some of the ranked points, if the request has no tenant itself.
func (s Store) tenantsOf(ranked []backend.MemoryHit, ids []api.PointID) (tenants []string) {
	if len(ids) == 0 || !s.amongTenants() {
		return nil
	}
	for i := range ranked {
		tenant := s.Collection.TenantIn(ranked[i].Payload)
		if tenant != "" && !slices.Contains(tenants, tenant) && slices.Contains(ids, ranked[i].ID) {
			tenants = append(tenants, tenant)
		}
	}
	return tenants
}

// withoutTenants returns a filter that leaves out the points of some tenants, or nil if there are
// none.
func (s Store) withoutTenants(tenants []string) *api.Filter {
	if len(tenants) == 0 {
		return nil
	}
	field, _ := s.Collection.TenantField()
	return &api.Filter{MustNot: []api.Condition{oneOf(field, tenants)}}
}

// currentPassages selects the passages with a prefix, without other revisions of known documents.
func (s Store) currentPassages(prefix string, known map[string]head) *api.Filter {
	f := selected(kindPassage, prefix)
	f.MustNot = s.foreign()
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

// foreign returns conditions that match most of the points which Store.owns would refuse.
func (s Store) foreign() []api.Condition {
	noRevision := api.Condition{IsEmpty: RevisionKey} // the point of a client may have the same kind
	return append([]api.Condition{noRevision}, s.ofOtherTenants()...)
}

// ofOtherTenants returns the conditions for the heads and passages of tenants, if the request has
// no tenant but meets their points.
func (s Store) ofOtherTenants() []api.Condition {
	if !s.amongTenants() {
		return nil
	}
	return []api.Condition{memories.OnField(RevisionKey, api.FieldCondition{Match: &api.Match{Prefix: new(api.TenantRevisionPrefix)}})}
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
	existing, err := s.heads(ctx, slices.Collect(maps.Keys(all)), NameKey, RevisionKey, "write",
		metadataKey, passageMetadataKey)
	maps.Copy(all, existing)
	return all, err
}

// withCopies returns the hits with the other places of their texts that match a filter.
func (s Store) withCopies(ctx context.Context, f *api.Filter, hits []hit) ([]api.DocumentHit, error) {
	var copies []hit
	if s.indexesHashes() {
		hashes, others := copiesOf(hits)
		counts := map[string]int{}
		parts := api.Selection{Payload: true, Exclude: []string{"text", "metadata"}}
		err := s.eachWithHash(ctx, schema.Both(f, others), hashes, parts, func(_ *api.Record, p passage) bool {
			copies, counts[p.Hash] = append(copies, hit{passage: p}), counts[p.Hash]+1
			return counts[p.Hash] < api.MaxPassageCopies
		})
		if err != nil {
			return nil, err
		}
	}
	heads, err := s.revisions(ctx, nil, copies)
	slices.SortFunc(copies, byPlace)
	places := map[string][]api.PassagePlace{}
	for _, c := range copies {
		if c.Revision == heads[c.Document].Revision {
			places[c.Hash] = append(places[c.Hash], c.PassagePlace)
		}
	}
	all := make([]api.DocumentHit, len(hits))
	for i, h := range hits {
		all[i] = api.DocumentHit{PassagePlace: h.PassagePlace, Text: h.Text, Score: h.score, Metadata: h.Metadata, Copies: places[h.Hash]}
	}
	return all, err
}
