package documents

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
)

// Each passage has a copy of its document's metadata, so that filters need no join. But a clone of
// a folder changes the time and the place of every file, and nothing else. Such a write replaces
// only the head, and the passages keep their outdated copies. So searches take the metadata of hits
// from their heads, and a fileFilter corrects the conditions on these keys.

// fileKeys are the keys of the metadata in which a passage may differ from its head.
var fileKeys = []string{api.FileModifiedKey, api.FileSourceKey}

// The payload keys of head.Metadata and head.PassageMetadata.
const (
	metadataKey        = "metadata"
	passageMetadataKey = "passage_metadata"
)

// compareMetadata reports whether two objects are equal. onlyFile says that they are not, and that
// they differ only in the texts of fileKeys.
func compareMetadata(a, b json.RawMessage) (equal, onlyFile bool) {
	first, second := fieldsOf(a), fieldsOf(b)
	if maps.Equal(first, second) {
		return true, false
	}

	for _, key := range fileKeys {
		if strings.HasPrefix(first[key], `"`) && strings.HasPrefix(second[key], `"`) {
			second[key] = first[key]
		}
	}
	return false, maps.Equal(first, second)
}

// fieldsOf returns the values of an object in the form in which a payload stores them.
func fieldsOf(metadata json.RawMessage) map[string]string {
	var raw map[string]json.RawMessage
	_ = json.Unmarshal(metadata, &raw) // a document may have none

	fields := make(map[string]string, len(raw))
	for key, value := range raw {
		compact, _ := json.Marshal(value) // it was just parsed
		fields[key] = string(compact)
	}
	return fields
}

// fileFilter is the filter of a client, with a correction for each of its conditions on fileKeys.
type fileFilter struct {
	source      *api.Filter
	corrections map[*api.Condition]*correction
}

// correction stands for a condition on one of fileKeys. It is a guess that tests passages, and the
// documents for which the guess is wrong.
type correction struct {
	guess              api.Condition
	included, excluded map[string]bool // by the names of documents

	testGuess, testCondition *payload.Filter
}

// guess is a condition on passages, with conditions that select the heads for which it is wrong.
type guess struct {
	condition        api.Condition
	missed, mistaken []api.Condition // the guess fails wrongly; it holds wrongly; nil: for no head
}

// newFileFilter prepares the filter of a query.
func (s Store) newFileFilter(ctx context.Context, q *api.DocumentQuery) (*fileFilter, error) {
	f := &fileFilter{source: q.Filter}
	if q.Filter == nil {
		return f, nil
	}
	if err := q.Filter.Check(); err != nil {
		return nil, err
	}

	ctx = reqctx.Composing(reqctx.WithoutResponseBudget(ctx))
	f.corrections = map[*api.Condition]*correction{}
	for _, c := range q.Filter.Leaves() {
		guesses := guessesFor(c)
		if guesses == nil {
			continue
		}
		best, wrong, err := s.bestGuess(ctx, q.Prefix, guesses)
		if err != nil {
			return nil, err
		}
		f.corrections[c], err = s.newCorrection(ctx, q.Prefix, c, best, wrong)
		if err != nil {
			return nil, err
		}
	}
	return f, nil
}

// guessesFor returns nil unless a condition tests the value of one of fileKeys. The first guess is
// the condition itself, which is right unless files have got new times. After a clone, nearly all
// files have one time, so the condition holds for nearly all of them, or for hardly any.
func guessesFor(c *api.Condition) []guess {
	if c.Field == nil {
		return nil
	}
	path, err := payload.ParsePath(c.Field.Key)
	if err != nil {
		return nil // the search reports it
	}
	at := slices.IndexFunc(fileKeys, func(key string) bool { return path.Is(metadataKey, key) })
	if at < 0 {
		return nil
	}

	field := *c.Field
	field.Key = passageMetadataKey + "." + fileKeys[at]
	onCopy := api.Condition{Field: &field}
	hasCopy := not(api.Condition{IsEmpty: field.Key})
	always := api.Equals(KindKey, kindPassage)
	return []guess{
		{condition: *c, missed: []api.Condition{hasCopy, *c, not(onCopy)}, mistaken: []api.Condition{hasCopy, not(*c), onCopy}},
		{condition: not(always), missed: []api.Condition{*c}},
		{condition: always, mistaken: []api.Condition{not(*c)}},
	}
}

func not(c api.Condition) api.Condition {
	return api.Condition{Filter: &api.Filter{MustNot: []api.Condition{c}}}
}

// bestGuess returns the guess that is wrong for the fewest documents, and their number.
func (s Store) bestGuess(ctx context.Context, prefix string, guesses []guess) (best guess, fewest int, err error) {
	count := func(conditions []api.Condition) (int, error) {
		if conditions == nil {
			return 0, nil
		}
		return s.Points.Count(ctx, s.Collection.FullName(), api.CountRequest{Filter: s.headsWith(prefix, conditions)})
	}

	// Most collections have no outdated copy, and shards cache this filter.
	hasCopy := guesses[0].missed[:1]
	if outdated, err := count(hasCopy); outdated == 0 || err != nil {
		return guesses[0], 0, err
	}

	for i, g := range guesses {
		missed, err := count(g.missed)
		if err != nil {
			return guess{}, 0, err
		}
		mistaken, err := count(g.mistaken)
		if err != nil {
			return guess{}, 0, err
		}

		if i == 0 || missed+mistaken < fewest {
			best, fewest = g, missed+mistaken
		}
		if fewest == 0 {
			break
		}
	}
	return best, fewest, nil
}

// headsWith selects the heads with a prefix for which some conditions hold.
func (s Store) headsWith(prefix string, conditions []api.Condition) *api.Filter {
	return schema.Both(selected(kindHead, prefix), &api.Filter{Must: conditions, MustNot: s.foreign()})
}

// newCorrection corrects a guess for a condition. The guess is wrong for so many documents.
func (s Store) newCorrection(ctx context.Context, prefix string, of *api.Condition, g guess, wrong int) (*correction, error) {
	compile := func(c api.Condition) (*payload.Filter, error) {
		return payload.NewFilter(&api.Filter{Must: []api.Condition{c}}, s.Collection.Fields.Rules, nil)
	}
	names := func(conditions []api.Condition) (map[string]bool, error) {
		found := map[string]bool{}
		if wrong == 0 || conditions == nil {
			return found, nil
		}
		counts, err := s.countBy(ctx, NameKey, nil, s.headsWith(prefix, conditions))
		for name := range counts {
			found[name] = true
		}
		return found, err
	}

	var err error
	c := &correction{guess: g.condition}
	if c.testCondition, err = compile(*of); err != nil {
		return nil, err
	}
	if c.testGuess, err = compile(g.condition); err != nil {
		return nil, err
	}
	if c.included, err = names(g.missed); err != nil {
		return nil, err
	}
	if c.excluded, err = names(g.mistaken); err != nil {
		return nil, err
	}
	return c, nil
}

// forPassages returns the corrected filter.
func (f *fileFilter) forPassages() *api.Filter {
	if len(f.corrections) == 0 {
		return f.source
	}
	return f.corrected(f.source)
}

// corrected returns a copy of the source or of one of its inner filters, with the corrections.
func (f *fileFilter) corrected(of *api.Filter) *api.Filter {
	all := func(conditions []api.Condition) []api.Condition {
		copies := slices.Clone(conditions)
		for i := range conditions {
			switch c := &conditions[i]; {
			case c.Filter != nil:
				copies[i].Filter = f.corrected(c.Filter)
			case f.corrections[c] != nil:
				copies[i] = f.corrections[c].condition()
			}
		}
		return copies
	}

	result := &api.Filter{Must: all(of.Must), Should: all(of.Should), MustNot: all(of.MustNot)}
	if of.MinShould != nil {
		result.MinShould = &api.MinShould{Count: of.MinShould.Count, Conditions: all(of.MinShould.Conditions)}
	}
	return result
}

func (c *correction) condition() api.Condition {
	among := func(names map[string]bool) api.Condition { return oneOf(NameKey, slices.Sorted(maps.Keys(names))) }

	result := c.guess
	if len(c.excluded) > 0 {
		result = api.Condition{Filter: &api.Filter{Must: []api.Condition{result, not(among(c.excluded))}}}
	}
	if len(c.included) > 0 {
		result = api.Condition{Filter: &api.Filter{Should: []api.Condition{result, among(c.included)}}}
	}
	return result
}

// verify reports whether the corrections were right for some hits. If not, it adds the documents of
// these hits, which were written after newFileFilter.
func (f *fileFilter) verify(hits []hit, heads map[string]head) (right bool, err error) {
	right = true
	for _, c := range f.corrections {
		for i := range hits {
			h := &hits[i]
			guessed, err := c.testGuess.Matches(passageWith(h.Metadata))
			if err != nil {
				return false, err
			}
			holds, err := c.testCondition.Matches(passageWith(heads[h.Document].Metadata))
			if err != nil {
				return false, err
			}

			assumed := c.included[h.Document] || guessed && !c.excluded[h.Document]
			if assumed == holds {
				continue
			}
			right = false
			delete(c.included, h.Document)
			delete(c.excluded, h.Document)
			if holds {
				c.included[h.Document] = true
			} else {
				c.excluded[h.Document] = true
			}
		}
	}
	return right, nil
}

// passageWith returns a passage with all that the conditions of a correction test.
func passageWith(metadata json.RawMessage) payload.View {
	object, _ := json.Marshal(passage{Kind: kindPassage, Metadata: metadata}) // it comes from a payload
	return payload.View{Payload: object}
}
