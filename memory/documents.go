package memory

import (
	"cmp"
	"context"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// StoreDocuments implements backend.Documents. It creates a missing collection, as Remember does.
func (m *Manager) StoreDocuments(ctx context.Context, collection string, all []api.NewDocument,
	o api.DocumentOptions) ([]api.DocumentResult, error) {
	results, err := m.Engine.StoreDocuments(ctx, collection, all, o)
	if o.NoCreate || !lacksCollection(err) || api.CheckCollectionOrPart(collection) != nil {
		return results, err
	}
	if err := api.CheckDocuments(all); err != nil { // a refused write must create nothing
		return nil, err
	}
	if err := m.EnsureCollection(ctx, m.ResolveAlias(collection)); err != nil {
		return nil, err
	}
	return m.Engine.StoreDocuments(ctx, collection, all, o)
}

// DocumentName returns the name under which a project stores a document. "" is no project.
func (m *Manager) DocumentName(collection, project, name string) string {
	collection, _, _ = api.SplitTenant(collection)
	if m.ResolveAlias(collection) != m.ResolveAlias(api.DefaultDocumentCollection) || project == "" {
		return name
	}
	return api.ProjectPrefix(project) + name
}

// Passages searches the documents of a collection, and skips other projects' documents. For the
// project "", it searches all. It lowers q.Limit to what strict mode allows. The caller checks the
// permission.
func (m *Manager) Passages(ctx context.Context, collection, project string, q api.DocumentQuery) (api.FoundPassages, error) {
	info, _ := m.ReachableInfo(collection) // the search reports the error
	q.Limit = min(q.Limit, *cmp.Or(strictModeOf(&info).MaxQueryLimit, new(api.MaxDocuments)))
	own := m.DocumentName(collection, project, "")
	if own == "" {
		return m.SearchDocuments(ctx, collection, q)
	}
	named := func(prefix string) api.Condition {
		return api.Condition{Field: &api.FieldCondition{Key: "document", Match: &api.Match{Prefix: &prefix}}}
	}
	ofNoProject := &api.Filter{Must: []api.Condition{named(q.Prefix)}, MustNot: []api.Condition{named(api.AnyProjectPrefix)}}
	visible := &api.Filter{Should: []api.Condition{named(own + q.Prefix), {Filter: ofNoProject}}}
	if q.Filter.Empty() { // strict mode must not judge the prefixes
		ctx = reqctx.Composing(ctx)
	} else {
		visible.Must = []api.Condition{{Filter: q.Filter}}
	}
	q.Prefix, q.Filter = "", visible
	found, err := m.SearchDocuments(ctx, collection, q)
	for i := range found.Passages {
		hit := &found.Passages[i]
		hit.Document = strings.TrimPrefix(hit.Document, own)
		for j := range hit.Copies {
			hit.Copies[j].Document = strings.TrimPrefix(hit.Copies[j].Document, own)
		}
	}
	return found, err
}

// Read reads a document by the name that Passages returns for it. The project's own document comes
// before one of no project. It also takes the stored name of such a document, which lists show. The
// caller checks the permission.
func (m *Manager) Read(ctx context.Context, collection, project string, r api.DocumentRange) (api.DocumentText, error) {
	own, name := m.DocumentName(collection, project, ""), r.Name
	r.Name = own + strings.TrimPrefix(name, own)
	t, err := m.ReadDocument(ctx, collection, r)
	if own != "" && api.KindOf(err) == api.KindNotFound && !strings.HasPrefix(name, api.AnyProjectPrefix) {
		r.Name = name
		t, err = m.ReadDocument(ctx, collection, r)
	}
	t.Document = name
	return t, err
}
