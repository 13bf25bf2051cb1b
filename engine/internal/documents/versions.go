package documents

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord/engine/internal/schema"
)

// A client does not send a document again if the list shows its present source version. So the list
// may only show that version if storing the same document again would change nothing.

// splitterOf names all that decides how the server splits a text. The model may be nil.
func splitterOf(model schema.Embedder) string {
	if model == nil {
		return ""
	}
	return fmt.Sprint(model.Name(), " ", model.TokensMax())
}

// sourceVersions returns the source versions of those documents that were split for the present
// model, and that have all passages of their revision and no others.
func (s Store) sourceVersions(ctx context.Context, heads map[string]head, model schema.Embedder) (map[string]string, error) {
	splitter := splitterOf(model)
	versions := map[string]string{}
	for name, h := range heads {
		if h.SourceVersion != "" && h.Splitter == splitter {
			versions[name] = h.SourceVersion
		}
	}
	if len(versions) == 0 {
		return nil, nil
	}

	names := slices.Sorted(maps.Keys(versions))
	var revisions []string
	for _, name := range names {
		revisions = append(revisions, heads[name].Revision)
	}
	slices.Sort(revisions)

	f := passagesOf(names)
	f.MustNot = s.foreign()
	byName, err := s.countBy(ctx, NameKey, names, f)
	if err != nil {
		return nil, err
	}
	byRevision, err := s.countBy(ctx, RevisionKey, slices.Compact(revisions), f)
	if err != nil {
		return nil, err
	}

	maps.DeleteFunc(versions, func(name, _ string) bool {
		h := heads[name]
		return byName[name] != h.Passages || byRevision[h.Revision] != h.Passages
	})
	return versions, nil
}
