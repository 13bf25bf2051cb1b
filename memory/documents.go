package memory

import (
	"context"
	"strings"

	"github.com/vectord/vectord/api"
)

// The projects of coding assistants share api.DefaultDocumentCollection, and each has a README.md.
// So the name of a document there begins with its project, which is the agent of a scope.

const anyProject = "[project "

// DocumentName returns the name under which a project stores a document. "" is no project.
func DocumentName(collection, project, name string) string {
	if collection != api.DefaultDocumentCollection || project == "" {
		return name
	}
	return anyProject + project + "] " + name
}

// Passages searches the documents of a collection, without those of other projects. For the project
// "", it searches all. The caller checks the permission.
func (m *Manager) Passages(ctx context.Context, collection, project string, q api.DocumentQuery) ([]api.DocumentHit, error) {
	own := DocumentName(collection, project, "")
	if own == "" {
		return m.SearchDocuments(ctx, collection, q)
	}
	named := func(prefix string) api.Condition {
		return api.Condition{Field: &api.FieldCondition{Key: "document", Match: &api.Match{Prefix: &prefix}}}
	}
	ofNoProject := &api.Filter{Must: []api.Condition{named(q.Prefix)}, MustNot: []api.Condition{named(anyProject)}}
	visible := &api.Filter{Should: []api.Condition{named(own + q.Prefix), {Filter: ofNoProject}}}
	if !q.Filter.Empty() {
		visible.Must = []api.Condition{{Filter: q.Filter}}
	}
	q.Prefix, q.Filter = "", visible
	hits, err := m.SearchDocuments(ctx, collection, q)
	for i := range hits {
		hits[i].Document = strings.TrimPrefix(hits[i].Document, own)
	}
	return hits, err
}
