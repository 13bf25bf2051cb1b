package documents

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
)

// List returns a page of documents. A write would embed with model, which may be nil.
func (s Store) List(ctx context.Context, l api.DocumentList, model schema.Embedder) (page api.DocumentPage, err error) {
	limit := cmp.Or(l.Limit, api.DefaultDocumentList)
	heads, err := s.firstHeads(ctx, l.Prefix, l.After, limit+1) // one more shows that there is another page
	if err != nil {
		return page, err
	}

	names := slices.Sorted(maps.Keys(heads))
	if len(names) > limit {
		names = names[:limit]
		page.Next = names[limit-1]
		maps.DeleteFunc(heads, func(name string, _ head) bool { return name > page.Next })
	}

	versions, err := s.sourceVersions(ctx, heads, model)
	if err != nil {
		return page, err
	}

	page.Documents = make([]api.DocumentInfo, 0, len(names))
	for _, name := range names {
		h := heads[name]
		page.Documents = append(page.Documents, api.DocumentInfo{Name: name, Format: h.Format, Bytes: h.Bytes,
			Passages: h.Passages, Updated: h.Updated, ExpiresAt: h.Expires, Metadata: h.Metadata, SourceVersion: versions[name]})
	}
	return page, nil
}

// namesAgainMin is how many names firstHeads asks for at least, if it must ask again.
const namesAgainMin = 32

// firstHeads returns the heads of the first documents after a name. It returns at least n, if there
// are so many. A name may turn out to have no head: its document was just deleted, or a client's
// point looks like a head.
func (s Store) firstHeads(ctx context.Context, prefix, after string, n int) (map[string]head, error) {
	first := map[string]head{}
	asked := n
	for len(first) < n {
		names, err := s.firstNames(ctx, prefix, after, asked)
		if err != nil {
			return nil, err
		}
		heads, err := s.heads(ctx, names)
		if err != nil {
			return nil, err
		}

		for _, name := range names {
			if h, ok := heads[name]; ok {
				first[name] = h
			}
		}
		if len(names) < asked {
			break
		}

		after = names[len(names)-1]
		asked = max(n-len(first), namesAgainMin)
	}
	return first, nil
}

// firstNames returns up to n ascending names that may have a head.
func (s Store) firstNames(ctx context.Context, prefix, after string, n int) (names []string, err error) {
	if !s.indexesKeywords(NameKey) {
		return s.scanNames(ctx, prefix, after, n)
	}

	f := selected(kindHead, "") // a prefix in the filter would visit all names that have it
	f.MustNot = s.ofOtherTenants()
	hits, err := s.facet(ctx, api.Facet{Key: NameKey, Filter: f, Limit: n, Keywords: &api.Keywords{Prefix: prefix, After: after}})
	for _, h := range hits {
		names = append(names, h.Value.String)
	}
	return names, err
}

// scanNames is firstNames without an index. It reads all heads with the prefix.
func (s Store) scanNames(ctx context.Context, prefix, after string, n int) (names []string, err error) {
	keepFirst := func() {
		slices.Sort(names)
		names = slices.Compact(names)
		names = names[:min(len(names), n)]
	}

	err = scan(ctx, s, selected(kindHead, prefix), []string{NameKey}, func(id api.PointID, h head) {
		if h.Document > after && slices.Contains(s.headIDs(h.Document), id) {
			names = append(names, h.Document)
		}
		if len(names) > 2*n {
			keepFirst()
		}
	})
	keepFirst()
	return names, err
}
