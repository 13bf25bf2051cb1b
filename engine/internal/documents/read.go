package documents

import (
	"cmp"
	"context"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// Read returns the text of a checked range, all from one revision.
func (s Store) Read(ctx context.Context, r api.DocumentRange) (api.DocumentText, error) {
	var tried head
	for range roundsMax {
		heads, err := s.heads(ctx, []string{r.Name})
		h, exists := heads[r.Name]
		switch {
		case err != nil:
			return api.DocumentText{}, err
		case !exists:
			return api.DocumentText{}, api.Errorf(api.KindNotFound, "collection `%s` has no document %q", s.Collection.Name, r.Name)
		case r.Revision != "" && r.Revision != h.Revision:
			return api.DocumentText{}, api.Refuse(api.KindConflict, api.CodeDocumentChanged,
				"document %q has changed, so its positions may mean other passages: search again", r.Name)
		case r.From > max(h.Passages, 1):
			return api.DocumentText{}, api.Errorf(api.KindUnprocessable, "from: value %d invalid, the document has %d passages", r.From, h.Passages)
		case h.Write == tried.Write && reqctx.Linearizable(ctx):
			return api.DocumentText{}, api.Errorf(api.KindConflict, "passages of document %q were deleted as points: store it again", r.Name)
		case h.Write == tried.Write:
			ctx = reqctx.WithLinearizable(ctx) // a copy of a shard may lag
		}
		if text, whole, err := s.readRevision(ctx, &h, r); whole || err != nil {
			return text, err
		}
		tried = h
	}
	return api.DocumentText{}, errChanging
}

// readRevision reads the passages of a range. whole is false if one of them is missing.
func (s Store) readRevision(ctx context.Context, h *head, r api.DocumentRange) (t api.DocumentText, whole bool, err error) {
	ctx = reqctx.WithoutResponseBudget(ctx) // the size of a document is limited
	from := max(r.From, 1)
	t = api.DocumentText{PassagePlace: api.PassagePlace{Document: h.Document, Revision: h.Revision, Position: from},
		To: min(cmp.Or(r.To, h.Passages), h.Passages), Passages: h.Passages, Metadata: h.Metadata}
	var text strings.Builder
	for next := from; next <= t.To; {
		var ids []api.PointID
		for ; next <= t.To && len(ids) < pageSize; next++ {
			ids = append(ids, s.passageID(h.Revision, next))
		}
		records, err := s.Points.Retrieve(ctx, s.Collection.FullName(), api.RetrieveRequest{IDs: ids,
			Select: api.Selection{Payload: true, Include: []string{"text", "after", "repeated", "position", "heading", "line", "page"}}})
		if err != nil || len(records) < len(ids) {
			return t, false, err
		}
		for i := range records {
			p, err := decode[passage](&records[i])
			if err != nil {
				return t, false, err
			}
			if p.Position == 0 {
				return t, false, api.Errorf(api.KindConflict, "a passage of document %q has no position: store it again to read it", h.Document)
			}
			if text.Len() == 0 {
				t.Heading, t.Line, t.Page = p.Heading, p.Line, p.Page
			} else if 0 < p.Repeated && p.Repeated <= len(p.Text) {
				p.Text = p.Text[p.Repeated:]
			}
			text.WriteString(p.Text + p.After)
		}
	}
	t.Text = text.String()
	return t, true, nil
}
