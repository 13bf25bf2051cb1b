package documents

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/models/passages"
)

// Write is one request that stores documents. The caller locks Names, calls Stage and Finish, and
// passes the operations to Store.Commit.
type Write struct {
	Store
	Names []string
	// EmbedNow makes Stage embed the passages, for a collection in which nobody would do it later.
	EmbedNow bool
	// CheckQuota may refuse the write before Stage stores anything. nil: there is no quota.
	CheckQuota func(context.Context, []Change) error

	// static says that the model is so fast that Stage embeds the passages in any case. Adding a
	// vector later would take longer, because that writes the passage again.
	static bool

	documents []*document
	obsolete  map[api.PointID]bool // the stored passages that belong to none of the new revisions
}

// document is one document of a Write.
type document struct {
	head     head // the new one
	passages []passages.Passage

	// Set by Write.Stage:
	before   *head // nil: the document is new
	complete bool  // all passages of the new revision were stored already
	embedded int   // see api.DocumentResult
}

// missing is a passage that is not stored yet.
type missing struct {
	of    *document
	index int
}

// NewWrite splits checked documents into passages that the model reads completely.
func (s Store) NewWrite(ctx context.Context, model schema.Embedder, documents []api.NewDocument) (*Write, error) {
	w := &Write{Store: s, static: schema.IsStatic(model)}
	fits := func(passage string) bool { return !model.Truncates(passage, false) }
	count, metadataBytes := 0, 0
	for i := range documents {
		d := &documents[i]
		split, err := passages.Split(ctx, d, fits, api.MaxDocumentPassages-count)
		if err != nil {
			return nil, fmt.Errorf("document %q: %w", d.Name, err)
		}
		count += len(split)
		if metadataBytes += len(split) * len(d.Metadata); metadataBytes > api.MaxCopiedMetadataBytes {
			return nil, api.Errorf(api.KindTooLarge, "document %q: metadata: each passage has a copy, "+
				"and all copies of a request may have at most %d bytes", d.Name, api.MaxCopiedMetadataBytes)
		}
		h := head{Kind: kindHead, Document: d.Name, Format: passages.FormatOf(d), Bytes: d.Bytes(),
			Passages: len(split), Metadata: d.Metadata, Expires: d.ExpiresAt}
		if d.SourceVersion != "" {
			h.SourceVersion, h.Splitter = d.SourceVersion, splitterOf(model)
		}

		added := &document{head: h, passages: split}
		added.head.Revision, err = w.revisionWith(added, d.Metadata)
		if err != nil {
			return nil, err
		}
		w.Names, w.documents = append(w.Names, d.Name), append(w.documents, added)
	}

	batchBytes := min(count, batchMax) * (stagedPassageBytes + metadataBytes/max(count, 1))
	return w, reqctx.AwaitMemory(ctx, stagedCopies*batchBytes)
}

// A passage of a batch has about stagedPassageBytes besides its metadata, and is in memory
// stagedCopies times: as a point, in a command, in the log and in rows.
const (
	stagedPassageBytes = 2 << 10
	stagedCopies       = 4
)

// revisionWith returns the revision of a document whose passages have this metadata.
func (w *Write) revisionWith(d *document, metadata json.RawMessage) (string, error) {
	h := head{Kind: kindHead, Document: d.head.Document, Format: d.head.Format, Bytes: d.head.Bytes,
		Passages: d.head.Passages, Metadata: metadata, Expires: d.head.Expires}
	content := sha256.New()
	if err := writeContent(content, &h, d.passages); err != nil {
		return "", err
	}
	return w.revisionOf(content), nil
}

// writeContent writes the JSON of [h, all] in pieces, because the whole can be many times as large
// as the document.
func writeContent(to hash.Hash, h *head, all []passages.Passage) error {
	write := func(before string, value any) error {
		encoded, err := json.Marshal(value)
		to.Write([]byte(before))
		to.Write(encoded)
		return err
	}
	if err := write("[", *h); err != nil {
		return err
	}

	before, end := ",[", ",null]"
	for _, p := range all {
		if err := write(before, p); err != nil {
			return err
		}
		before, end = ",", "]]"
	}
	to.Write([]byte(end))
	return nil
}

// keepRevision lets a document keep its stored passages if only its file has changed.
func (w *Write) keepRevision(d *document) error {
	stored := d.before.passageMetadata()
	if _, onlyFile := compareMetadata(stored, d.head.Metadata); !onlyFile {
		return nil
	}

	revision, err := w.revisionWith(d, stored)
	if err != nil {
		return err
	}
	if revision == d.before.Revision {
		d.head.Revision, d.head.PassageMetadata = revision, stored
	}
	return nil
}

// passageMetadata returns the metadata that the passages of the head's revision have.
func (h *head) passageMetadata() json.RawMessage {
	if h.PassageMetadata != nil {
		return h.PassageMetadata
	}
	return h.Metadata
}

// batchMax is the number of passages in one write.
const batchMax = 256

// Stage stores the passages of the new revisions.
func (w *Write) Stage(ctx context.Context) error {
	ctx = reqctx.WithoutResponseBudget(ctx) // only one batch is in memory
	left, err := w.compare(ctx)
	if err != nil {
		return err
	}
	if err := w.checkQuota(ctx, left); err != nil {
		return err
	}

	for batch := range slices.Chunk(left, w.batchLimit()) {
		if err := w.stage(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// batchLimit returns how many points the collection accepts in one write.
func (w *Write) batchLimit() int {
	if m := w.Collection.Strict().Mode(); m != nil && m.UpsertMaxBatchSize != nil {
		return min(max(*m.UpsertMaxBatchSize, 1), batchMax)
	}
	return batchMax
}

// compare reads what the collection has of the documents, and returns the passages that are
// missing.
func (w *Write) compare(ctx context.Context) (left []missing, err error) {
	var heads map[string]head
	heads, w.obsolete, err = w.stored(ctx, w.Names, metadataKey, passageMetadataKey, "source_version", "splitter", "updated_at")
	if err != nil {
		return nil, err
	}
	for _, d := range w.documents {
		if h, ok := heads[d.head.Document]; ok {
			d.before = &h
			if err := w.keepRevision(d); err != nil {
				return nil, err
			}
		}
		d.complete = true
		for i := range d.passages {
			if id := w.passageID(d.head.Revision, i+1); w.obsolete[id] {
				delete(w.obsolete, id)
			} else {
				left, d.complete = append(left, missing{d, i}), false
			}
		}
	}
	return left, nil
}

// stage stores some passages, with the vectors that the collection has for their texts.
func (w *Write) stage(ctx context.Context, batch []missing) error {
	hashes := make([]string, len(batch))
	for i, m := range batch {
		hashes[i] = hashOf([]byte(m.of.passages[m.index].Text))
	}
	known, err := w.knownVectors(ctx, hashes)
	if err != nil {
		return err
	}
	points := make([]api.Point, len(batch))
	for i, m := range batch {
		h, p := &m.of.head, &m.of.passages[m.index]
		points[i].ID, points[i].Expires = w.passageID(h.Revision, m.index+1), int64(h.Expires)
		points[i].Payload, err = m.payload(hashes[i])
		if err != nil {
			return err
		}
		if v := known[p.Text]; v != nil {
			points[i].Vectors = api.Vectors{{Vector: v.Clone()}}
			continue
		}
		m.of.embedded++
		if w.EmbedNow || w.static {
			points[i].Vectors = api.Vectors{{Vector: api.Vector{Kind: api.TextVector, Text: &api.Document{Text: p.Text}}}}
		}
	}
	return w.upsert(ctx, points)
}

// payload returns the payload of a passage whose text has the given hash.
func (m missing) payload(hash string) ([]byte, error) {
	h, p := &m.of.head, &m.of.passages[m.index]
	place := api.PassagePlace{Document: h.Document, Revision: h.Revision, Position: m.index + 1,
		Heading: p.Heading, Line: p.Line, Page: p.Page}
	return json.Marshal(passage{Kind: kindPassage, PassagePlace: place, Text: p.Text, After: p.After,
		Repeated: p.Repeated, Hash: hash, Metadata: h.passageMetadata()})
}

// knownVectors returns the vectors of the stored passages with some hashes, by their texts.
func (w *Write) knownVectors(ctx context.Context, hashes []string) (map[string]*api.Vector, error) {
	f := selected(kindPassage, "")
	if !w.indexesHashes() {
		f = passagesOf(w.Names)
	}
	f.Must, f.MustNot = append(f.Must, hasVector), append(f.MustNot, w.foreign()...)
	known := map[string]*api.Vector{}
	parts := api.Selection{Payload: true, Include: append([]string{HashKey, "text"}, identityKeys...), Vectors: true, VectorNames: []string{""}}
	return known, w.eachWithHash(ctx, f, hashes, parts, func(r *api.Record, p passage) bool {
		if len(r.Vectors) > 0 {
			known[p.Text] = &r.Vectors[0].Vector
		}
		return false
	})
}

var hasVector = api.Condition{HasVector: new("")}

// upsert writes passages. If the model knows no word of a text, it refuses the whole batch. Then
// upsert halves the batch until it has found that passage, and stores it without a vector.
func (w *Write) upsert(ctx context.Context, points []api.Point) error {
	op := api.Operation{Kind: api.OpUpsert, Points: slices.Clone(points)}
	for i := range op.Points {
		op.Points[i].Vectors = slices.Clone(op.Points[i].Vectors) // Write replaces texts by vectors
	}
	_, err := w.Points.Write(ctx, w.Collection.FullName(), []api.Operation{op}, api.WriteOptions{})
	switch {
	case api.CodeOf(err) != api.CodeNothingToEmbed:
		return err
	case len(points) == 1:
		return w.upsert(ctx, []api.Point{{ID: points[0].ID, Payload: points[0].Payload, Expires: points[0].Expires}})
	}
	if err := w.upsert(ctx, points[:len(points)/2]); err != nil {
		return err
	}
	return w.upsert(ctx, points[len(points)/2:])
}

// Finish returns the operations that make the staged revisions current.
func (w *Write) Finish(now api.Datetime) (ops []api.Operation, err error) {
	var heads []api.Point
	var replaced []api.PointID // heads that were stored without the tenant
	for _, d := range w.documents {
		id := w.headIDs(d.head.Document)[0]
		if d.before != nil {
			replaced = append(replaced, slices.DeleteFunc(d.before.ids, func(other api.PointID) bool { return other == id })...)
		}

		h := d.head
		h.Write, h.Updated = rand.Text(), now
		if d.status() == api.DocumentUnchanged {
			if h.SourceVersion == d.before.SourceVersion && h.Splitter == d.before.Splitter {
				continue
			}
			h.Updated = d.before.Updated
		}

		object, err := json.Marshal(h)
		if err != nil {
			return nil, err
		}
		heads = append(heads, api.Point{ID: id, Payload: object, Expires: int64(h.Expires)})
	}
	for some := range slices.Chunk(heads, w.batchLimit()) {
		ops = append(ops, api.Operation{Kind: api.OpUpsert, Points: some})
	}
	return slices.Concat(ops, api.Delete(replaced...), api.Delete(slices.Collect(maps.Keys(w.obsolete))...)), nil
}

func (d *document) status() api.DocumentStatus {
	switch {
	case d.before == nil:
		return api.DocumentCreated
	case d.before.Revision != d.head.Revision || !d.complete:
		return api.DocumentUpdated
	case d.before.PassageMetadata == nil && d.head.PassageMetadata == nil: // the revision covers all metadata
		return api.DocumentUnchanged
	}

	if equal, _ := compareMetadata(d.before.Metadata, d.head.Metadata); equal {
		return api.DocumentUnchanged
	}
	return api.DocumentUpdated
}

// Waiting selects the passages of the new revisions that wait for a vector of a model.
func (w *Write) Waiting(model string) *api.Filter {
	revisions := make([]string, len(w.documents))
	for i, d := range w.documents {
		revisions[i] = d.head.Revision
	}
	f := Waiting(model)
	f.Must = append(f.Must, oneOf(RevisionKey, revisions))
	return f
}

// Waiting selects the passages that wait for a vector of a model.
func Waiting(model string) *api.Filter {
	f := selected(kindPassage, "")
	f.MustNot = []api.Condition{hasVector, api.Equals(relevance.RefusedKey, model)}
	return f
}

// Results returns the results of a committed write. It counts the passages that match waiting; nil:
// there are none.
func (w *Write) Results(ctx context.Context, waiting *api.Filter) (results []api.DocumentResult, err error) {
	counts := map[string]int{}
	if waiting != nil {
		err = scan(ctx, w.Store, waiting, identityKeys, func(id api.PointID, p passage) {
			if w.owns(id, &p) {
				counts[p.Revision]++
			}
		})
	}
	for _, d := range w.documents {
		results = append(results, api.DocumentResult{Name: d.head.Document, Status: d.status(), Passages: d.head.Passages,
			Embedded: d.embedded, Waiting: counts[d.head.Revision]})
	}
	return results, err
}

// scriptSamplesMax is how many passages, from all over a document, decide about its script.
const scriptSamplesMax = 16

// Script returns the text.Script of the document with an index.
func (w *Write) Script(index int) string {
	sample, all := "", w.documents[index].passages
	for some := range slices.Chunk(all, len(all)/scriptSamplesMax+1) {
		sample += some[0].Text
	}
	return text.Script(sample)
}
