package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
)

const (
	defaultPassages, maxPassages = 4, 20
	passagesBytesMax             = 8_000 // see recallTokensMax
	// A search that names no collection covers at most searchedCollectionsMax.
	searchedCollectionsMax = 20
)

func (s *Server) addDocumentTools() {
	addTool(s, toolSpec{name: "add_document", needs: auth.Write, scope: auth.ScopeChecked, effect: mutatingIdempotent, required: []string{"name", "text"},
		description: "Store a long text for search_documents. It replaces the document with the same name."}, s.addDocument)
	addTool(s, toolSpec{name: "search_documents", needs: auth.Read, scope: auth.ScopeChecked, effect: readOnly, required: []string{"text"},
		description: "Find the passages of imported documents that answer a question."}, s.searchDocuments)
}

type addDocumentIn struct {
	Collection string             `json:"collection,omitempty" jsonschema:"default: documents, for this project; others are for all projects"`
	Name       string             `json:"name" jsonschema:"such as policies/refunds.md"`
	Text       string             `json:"text" jsonschema:"the whole document"`
	Format     api.DocumentFormat `json:"format,omitempty"`
	Metadata   json.RawMessage    `json:"metadata,omitempty"`
}

func (s *Server) addDocument(ctx context.Context, in addDocumentIn) (plain, error) {
	collection, err := s.authorizeCollection(ctx, cmp.Or(in.Collection, api.DefaultDocumentCollection), auth.Write)
	document := api.NewDocument{Name: in.Name, Text: in.Text, Format: in.Format, Metadata: in.Metadata}
	if err := cmp.Or(err, document.Check()); err != nil {
		return "", err
	}
	if project := visitOf(ctx).setup.Project; project != NoProject {
		document.Name = s.memories.DocumentName(collection, project, in.Name)
	}
	if err := s.ensureCollection(ctx, collection); err != nil {
		return "", err
	}
	results, err := s.engine.StoreDocuments(ctx, collection, []api.NewDocument{document})
	if err != nil {
		return "", err
	}
	return plain(fmt.Sprintf("%s: %s", in.Name, results[0].Status)), nil
}

type searchDocumentsIn struct {
	Text       string      `json:"text" jsonschema:"a question or topic"`
	Collection string      `json:"collection,omitempty" jsonschema:"default: all"`
	Limit      int         `json:"limit,omitempty" jsonschema:"1 to 20; default 4"`
	Prefix     string      `json:"prefix,omitempty" jsonschema:"of the documents' names"`
	Filter     *api.Filter `json:"filter,omitempty"`
	MinScore   *float64    `json:"min_score,omitempty"`
}

func (s *Server) searchDocuments(ctx context.Context, in searchDocumentsIn) (plain, error) {
	limit, err := numberWithin("limit", in.Limit, defaultPassages, maxPassages)
	if err != nil {
		return "", err
	}
	collections, err := s.documentCollections(ctx, in.Collection)
	if len(collections) == 0 || err != nil {
		return "There are no documents. The user can add a folder with the command vectord import.", err
	}
	var hits []api.DocumentHit
	for _, name := range collections {
		found, err := s.memories.Passages(ctx, name, visitOf(ctx).setup.Project,
			api.DocumentQuery{Text: in.Text, Limit: limit, Prefix: in.Prefix, Filter: in.Filter, MinScore: in.MinScore})
		if err != nil {
			return "", err
		}
		hits = append(hits, found...)
	}
	slices.SortStableFunc(hits, func(a, b api.DocumentHit) int { return cmp.Compare(b.Score, a.Score) })
	return describePassages(hits[:min(len(hits), limit)]), nil
}

// documentCollections returns the named collection, or else all with documents that the caller may
// read.
func (s *Server) documentCollections(ctx context.Context, named string) (names []string, err error) {
	if named != "" {
		named, err = s.authorizeCollection(ctx, named, auth.Read)
		return []string{named}, err
	}
	for _, name := range s.engine.Collections() {
		if !visitOf(ctx).caller.May(auth.Read, name) {
			continue
		}
		// Storing a document creates this index. A collection without info has just been deleted.
		info, _ := s.engine.ReachableInfo(name)
		if _, ok := info.Fields["revision"]; !ok {
			continue
		}
		if names = append(names, name); len(names) > searchedCollectionsMax {
			return nil, api.Errorf(api.KindInvalid, "collection: is needed, because more than %d have documents: %s, …",
				searchedCollectionsMax, strings.Join(names, ", "))
		}
	}
	return names, nil
}

// describePassages returns the first hits, each below a line that says where it is.
func describePassages(hits []api.DocumentHit) plain {
	var b strings.Builder
	for i, hit := range hits {
		place := hit.Document
		if hit.Page > 0 {
			place += fmt.Sprint(", page ", hit.Page)
		} else if hit.Line > 0 {
			place += fmt.Sprint(":", hit.Line)
		}
		passage := strings.TrimSpace("["+place+"] "+shortened(hit.Heading)) + "\n" + strings.TrimSpace(hit.Text) + "\n\n"
		if i > 0 && b.Len()+len(passage) > passagesBytesMax {
			fmt.Fprintf(&b, "Passages that did not fit: %d", len(hits)-i)
			break
		}
		b.WriteString(passage)
	}
	return plain(cmp.Or(strings.TrimSpace(b.String()), "No passage fits."))
}
