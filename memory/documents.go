package memory

import (
	"cmp"
	"context"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// DocumentName returns the name under which a project stores a document. "" is no project.
func (m *Manager) DocumentName(collection, project, name string) string {
	if m.ResolveAlias(collection) != m.ResolveAlias(api.DefaultDocumentCollection) || project == "" {
		return name
	}
	return api.ProjectPrefix(project) + name
}

// Passages searches the documents of a collection, and skips other projects' documents. For the
// project "", it searches all. It lowers q.Limit to what strict mode allows. The caller checks the
// permission.
func (m *Manager) Passages(ctx context.Context, collection, project string, q api.DocumentQuery) ([]api.DocumentHit, error) {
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
	hits, err := m.SearchDocuments(ctx, collection, q)
	for i := range hits {
		hits[i].Document = strings.TrimPrefix(hits[i].Document, own)
	}
	return hits, err
}
