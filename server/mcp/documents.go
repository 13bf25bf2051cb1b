package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/server/internal/console"
)

const (
	defaultPassages, maxPassages = 4, 20
	passagesBytesMax             = 8_000 // see recallTokensMax
	copiesShownMax               = 3
	// With the built-in model, most questions about another topic find no passage with this score.
	fittingScoreMin = 0.4
	// A search that names no collection covers at most searchedCollectionsMax.
	searchedCollectionsMax = 20
)

func (s *Server) addDocumentTools() {
	addTool(s, toolSpec{name: "add_document", needs: auth.Write, scope: auth.ScopeChecked, effect: mutatingIdempotent, required: []string{"name", "text"},
		description: "Store a long text for search_documents. It replaces the document with the same name."}, s.addDocument)
	addTool(s, toolSpec{name: "search_documents", needs: auth.Read, scope: auth.ScopeChecked, effect: readOnly, required: []string{"text"},
		description: "Find the passages of imported documents that answer a question."}, s.searchDocuments)
	addTool(s, toolSpec{name: "read_document", needs: auth.Read, scope: auth.ScopeChecked, effect: readOnly, required: []string{"name"},
		description: "Read a document, or around a passage of search_documents."}, s.readDocument)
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
	if err != nil {
		return "", err
	}
	document := api.NewDocument{Name: in.Name, Text: in.Text, Format: in.Format, Metadata: in.Metadata}
	if err := document.Check(); err != nil {
		return "", err
	}

	project := visitOf(ctx).setup.Project
	if project != "" && strings.HasPrefix(in.Name, api.AnyProjectPrefix) {
		return "", api.Errorf(api.KindUnprocessable, "name: must not begin with %q, which marks the documents of projects",
			api.AnyProjectPrefix)
	}
	if project != NoProject {
		document.Name = s.memories.DocumentName(collection, project, in.Name)
	}
	o := api.DocumentOptions{NoCreate: !visitOf(ctx).caller.MayCreate(collection)}
	results, err := s.memories.StoreDocuments(ctx, collection, []api.NewDocument{document}, o)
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
		return "There are no documents. The user can add a folder with the command vectord import. " +
			"It needs the same --url as vectord mcp, or --url local if that has none.", err
	}
	var hits []passageHit
	waiting := 0
	for _, name := range collections {
		found, err := s.memories.Passages(ctx, name, visitOf(ctx).setup.Project,
			api.DocumentQuery{Text: in.Text, Limit: limit, Prefix: in.Prefix, Filter: in.Filter, MinScore: in.MinScore})
		if err != nil {
			return "", err
		}
		for _, hit := range found.Passages {
			hits = append(hits, passageHit{DocumentHit: hit})
			if len(collections) > 1 { // read_document may need it
				hits[len(hits)-1].source = " in " + name
			}
		}
		if found.Embedding != nil {
			waiting += found.Embedding.Waiting
		}
	}
	slices.SortStableFunc(hits, func(a, b passageHit) int { return cmp.Compare(b.Score, a.Score) })
	answer := describePassages(hits[:min(len(hits), limit)])
	if len(hits) > 0 && hits[0].Score < fittingScoreMin {
		answer += "\n\nThese passages have low scores. If they lack the answer, try other words."
	}
	if waiting > 0 {
		answer += plain(fmt.Sprintf("\n\nPassages that are not embedded yet, and found only by their words: %d", waiting))
	}
	return answer, nil
}

type readDocumentIn struct {
	Name       string `json:"name" jsonschema:"from search_documents"`
	Collection string `json:"collection,omitempty" jsonschema:"default: all"`
	Around     int    `json:"around,omitempty" jsonschema:"a passage's # number"`
	From       int    `json:"from,omitempty" jsonschema:"a # number; default 1"`
}

// readPassagesMax passages usually fit in passagesBytesMax. aroundPassages are on each side of one.
const readPassagesMax, aroundPassages = 8, 2

func (s *Server) readDocument(ctx context.Context, in readDocumentIn) (plain, error) {
	r := api.DocumentRange{Name: in.Name, From: in.From, To: max(in.From, 1) + readPassagesMax - 1}
	switch {
	case in.Around < 0 || in.Around > 0 && in.From != 0:
		return "", api.Errorf(api.KindInvalid, "around: must be 1 or larger, and cannot be given together with from")
	case in.Around > 0:
		r = (&api.PassagePlace{Document: in.Name, Position: in.Around}).Around(aroundPassages)
	}
	collections, err := s.documentCollections(ctx, in.Collection)
	if err != nil {
		return "", err
	}
	if err := r.Check(); err != nil {
		return "", err
	}
	var having []string
	var t api.DocumentText
	var failure error
	for _, name := range collections {
		if read, err := s.memories.Read(ctx, name, visitOf(ctx).setup.Project, r); api.KindOf(err) != api.KindNotFound {
			having, t, failure = append(having, name), read, err
		}
	}
	switch {
	case len(having) == 0:
		return "", api.Errorf(api.KindInvalid, "there is no document %q: use a name from search_documents", in.Name)
	case len(having) > 1:
		return "", api.Errorf(api.KindInvalid, "collection: is needed, because these have such a document: %s", strings.Join(having, ", "))
	case failure != nil:
		return "", failure
	}
	answer := fmt.Sprintf("[%s to #%d of %d]\n%s", placeOf(t.PassagePlace), t.To, t.Passages, strings.TrimRightFunc(t.Text, unicode.IsSpace))
	if t.To < t.Passages {
		answer += fmt.Sprintf("\n\nIt continues with from=%d.", t.To+1)
	}
	return plain(answer), nil
}

// placeOf says where a passage is, and gives its number for read_document.
func placeOf(p api.PassagePlace) string { return fmt.Sprintf("%s #%d", p.Location(), p.Position) }

// documentCollections returns the named collection, or else all with documents that the caller may
// read. It skips the demo, whose many pages would crowd out the user's own.
func (s *Server) documentCollections(ctx context.Context, named string) (names []string, err error) {
	if named != "" {
		named, err = s.authorizeCollection(ctx, named, auth.Read)
		if whole, _, _ := api.SplitTenant(named); err == nil && !s.engine.CollectionExists(s.engine.ResolveAlias(whole)) {
			err = api.Errorf(api.KindInvalid, "collection: %q does not exist; leave it out to use all", whole)
		}
		return []string{named}, err
	}
	caller := &visitOf(ctx).caller
	for _, name := range s.engine.Collections() {
		if name = caller.Within(name); !caller.May(auth.Read, name) {
			continue
		}
		// Storing a document creates this index. A collection without info has just been deleted.
		info, _ := s.engine.ReachableInfo(name)
		if _, ok := info.Fields["revision"]; !ok || console.IsDemo(&info) {
			continue
		}
		if _, _, ofTenant := api.SplitTenant(name); !ofTenant && info.Config.Params.ShardingMethod == api.ShardingCustom {
			continue // all its documents belong to tenants
		}
		if names = append(names, name); len(names) > searchedCollectionsMax {
			return nil, api.Errorf(api.KindInvalid, "collection: is needed, because more than %d have documents: %s, …",
				searchedCollectionsMax, strings.Join(names, ", "))
		}
	}
	return names, nil
}

type passageHit struct {
	api.DocumentHit
	source string // names its collection, if several were searched
}

// describePassages returns the first hits, each below a line that says where it is.
func describePassages(hits []passageHit) plain {
	var b strings.Builder
	for i, hit := range hits {
		passage := strings.TrimSpace("["+placeOf(hit.PassagePlace)+hit.source+"] "+shortened(hit.Heading)) + "\n" + strings.TrimSpace(hit.Text) + "\n"
		if len(hit.Copies) > 0 {
			passage += "(" + hit.AlsoIn(copiesShownMax) + ")\n"
		}
		passage += "\n"
		if i > 0 && b.Len()+len(passage) > passagesBytesMax {
			fmt.Fprintf(&b, "Passages that did not fit: %d", len(hits)-i)
			break
		}
		b.WriteString(passage)
	}
	return plain(cmp.Or(strings.TrimSpace(b.String()), "No passage fits."))
}
