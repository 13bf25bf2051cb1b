package documents

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/models/passages"
)

// Write is one request that stores documents. The caller locks Names, calls Stage and Finish, and
// passes the operations to Store.Commit.
type Write struct {
	Store
	Names []string

	documents []*document
	obsolete  map[api.PointID]bool // the stored passages that belong to none of the new revisions
}

// document is one document of a Write.
type document struct {
	head     head // the new one
	passages []passages.Passage

	// Set by Write.compare:
	before   *head                    // nil: the document is new
	stored   map[textHash]api.PointID // a stored passage with each text, of any revision
	current  map[textHash]bool        // the texts of the revision before
	complete bool                     // all passages of the new revision were stored already
}

type textHash [sha256.Size]byte

func hashOf(text string) textHash { return sha256.Sum256([]byte(text)) }

// missing is a passage that is not stored yet.
type missing struct {
	of    *document
	index int
}

// NewWrite splits checked documents into passages that the model reads completely.
func (s Store) NewWrite(ctx context.Context, model schema.Embedder, documents []api.NewDocument) (*Write, error) {
	w := &Write{Store: s}
	fits := func(text string) bool { return !model.Truncates(text, false) }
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
			Passages: len(split), Metadata: d.Metadata}
		hash := sha256.New()
		if err := json.NewEncoder(hash).Encode([]any{h, split}); err != nil {
			return nil, err
		}
		h.Revision = hex.EncodeToString(hash.Sum(nil)[:16])
		w.Names, w.documents = append(w.Names, d.Name), append(w.documents, &document{head: h, passages: split})
	}
	return w, nil
}

// The number of passages in one write adapts to the model, so that a write takes about batchTime.
const (
	batchMin  = 4
	batchMax  = 256
	batchTime = time.Second
)

// Stage stores the passages of the new revisions. It stops with api.CodeDocumentsIncomplete when
// two thirds of the time between began and the deadline have passed. The rest is for the running
// batch and the commit.
func (w *Write) Stage(ctx context.Context, began time.Time) error {
	ctx = reqctx.WithoutResponseBudget(ctx) // only one batch is in memory
	left, total, err := w.compare(ctx)
	if err != nil {
		return err
	}
	deadline, limited := ctx.Deadline()
	stop := began.Add(deadline.Sub(began) / 3 * 2)
	for size, progress := batchMin, false; len(left) > 0; progress = true {
		batch, started := left[:min(len(left), size, w.batchLimit())], time.Now()
		late := progress && limited && started.After(stop)
		if !late {
			err = w.stage(ctx, batch)
		}
		if late || progress && api.KindOf(err) == api.KindTimeout {
			return api.Refuse(api.KindTimeout, api.CodeDocumentsIncomplete,
				"%d of %d passages are embedded, and no document has changed yet: send the same request again to continue",
				total-len(left), total)
		}
		if err != nil {
			return err
		}
		left = left[len(batch):]
		if time.Since(started) < batchTime {
			size = min(2*size, batchMax)
		} else {
			size = max(size/2, batchMin)
		}
	}
	return nil
}

// batchLimit returns how many points the collection accepts in one write.
func (w *Write) batchLimit() int {
	if m := w.Collection.Strict().Mode(); m != nil && m.UpsertMaxBatchSize != nil {
		return max(*m.UpsertMaxBatchSize, 1)
	}
	return batchMax
}

// compare reads what the collection has of the documents. It returns the passages that are missing,
// and the number of all passages.
func (w *Write) compare(ctx context.Context) (left []missing, total int, err error) {
	heads, err := w.heads(ctx, w.Names, NameKey, RevisionKey)
	if err != nil {
		return nil, 0, err
	}
	named := make(map[string]*document, len(w.documents))
	for _, d := range w.documents {
		if h, ok := heads[d.head.Document]; ok {
			d.before = &h
		}
		d.stored, d.current, named[d.head.Document] = map[textHash]api.PointID{}, map[textHash]bool{}, d
	}
	w.obsolete = map[api.PointID]bool{}
	err = scan(ctx, w.Store, passagesOf(w.Names), []string{NameKey, RevisionKey, "text"}, func(id api.PointID, p passage) {
		if d := named[p.Document]; d != nil && p.Revision != "" {
			hash := hashOf(p.Text)
			w.obsolete[id], d.stored[hash] = true, id
			if d.before != nil && p.Revision == d.before.Revision {
				d.current[hash] = true
			}
		}
	})
	for _, d := range w.documents {
		d.complete, total = true, total+len(d.passages)
		for i := range d.passages {
			if id := passageID(d.head.Revision, i); w.obsolete[id] {
				delete(w.obsolete, id)
			} else {
				left, d.complete = append(left, missing{d, i}), false
			}
		}
	}
	return left, total, err
}

// stage stores some passages. If the document has a passage with the same text, the new one gets
// its vector. The engine embeds the other texts.
func (w *Write) stage(ctx context.Context, batch []missing) error {
	var sources []api.PointID
	for _, m := range batch {
		if id, ok := m.source(); ok {
			sources = append(sources, id)
		}
	}
	vectors, err := w.vectors(ctx, sources)
	if err != nil {
		return err
	}
	points := make([]api.Point, len(batch))
	for i, m := range batch {
		h, p := &m.of.head, &m.of.passages[m.index]
		v := api.Vector{Kind: api.TextVector, Text: &api.Document{Text: p.Text}}
		if id, ok := m.source(); ok && vectors[id] != nil {
			v = vectors[id].Clone()
		}
		points[i] = api.Point{ID: passageID(h.Revision, m.index), Vectors: api.Vectors{{Vector: v}}}
		points[i].Payload, err = json.Marshal(passage{Kind: kindPassage, Document: h.Document, Revision: h.Revision,
			Text: p.Text, Heading: p.Heading, Line: p.Line, Page: p.Page, Metadata: h.Metadata})
		if err != nil {
			return err
		}
	}
	return w.upsert(ctx, points)
}

// source returns the id of a stored passage with the same text.
func (m missing) source() (id api.PointID, ok bool) {
	id, ok = m.of.stored[hashOf(m.of.passages[m.index].Text)]
	return id, ok
}

// vectors returns the default vectors of those points that have one.
func (w *Write) vectors(ctx context.Context, ids []api.PointID) (map[api.PointID]*api.Vector, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	records, err := w.Points.Retrieve(ctx, w.Collection.Name, api.RetrieveRequest{IDs: ids, Select: api.Selection{Vectors: true, VectorNames: []string{""}}})
	vectors := make(map[api.PointID]*api.Vector, len(records))
	for _, r := range records {
		if len(r.Vectors) > 0 {
			vectors[r.ID] = &r.Vectors[0].Vector
		}
	}
	return vectors, err
}

// upsert writes passages. A model that knows no word of a text refuses the whole batch. Then upsert
// halves the batch until it has found that passage, and stores it without a vector.
func (w *Write) upsert(ctx context.Context, points []api.Point) error {
	op := api.Operation{Kind: api.OpUpsert, Points: slices.Clone(points)}
	for i := range op.Points {
		op.Points[i].Vectors = slices.Clone(op.Points[i].Vectors) // Write replaces texts by vectors
	}
	_, err := w.Points.Write(ctx, w.Collection.Name, []api.Operation{op}, api.WriteOptions{})
	switch {
	case api.CodeOf(err) != api.CodeNothingToEmbed:
		return err
	case len(points) == 1:
		return w.upsert(ctx, []api.Point{{ID: points[0].ID, Payload: points[0].Payload}})
	}
	if err := w.upsert(ctx, points[:len(points)/2]); err != nil {
		return err
	}
	return w.upsert(ctx, points[len(points)/2:])
}

// Finish returns the operations that make the staged revisions current, and the results.
func (w *Write) Finish(ctx context.Context, now api.Datetime) (ops []api.Operation, results []api.DocumentResult, err error) {
	unsearchable, err := w.unsearchable(ctx)
	if err != nil {
		return nil, nil, err
	}
	var heads []api.Point
	for _, d := range w.documents {
		h := d.head
		h.Write, h.Updated = rand.Text(), now
		r := api.DocumentResult{Name: h.Document, Status: d.status(), Passages: h.Passages, Unsearchable: unsearchable[h.Revision]}
		for i := range d.passages {
			if !d.current[hashOf(d.passages[i].Text)] {
				r.Embedded++
			}
		}
		results = append(results, r)
		if r.Status == api.DocumentUnchanged {
			continue
		}
		object, err := json.Marshal(h)
		if err != nil {
			return nil, nil, err
		}
		heads = append(heads, api.Point{ID: headID(h.Document), Payload: object})
	}
	for some := range slices.Chunk(heads, w.batchLimit()) {
		ops = append(ops, api.Operation{Kind: api.OpUpsert, Points: some})
	}
	return append(ops, api.Operation{Kind: api.OpDelete, IDs: slices.Collect(maps.Keys(w.obsolete))}), results, nil
}

func (d *document) status() api.DocumentStatus {
	switch {
	case d.before == nil:
		return api.DocumentCreated
	case d.before.Revision == d.head.Revision && d.complete:
		return api.DocumentUnchanged
	}
	return api.DocumentUpdated
}

// unsearchable counts the passages without a vector, by their revisions. An earlier request may
// have stored them.
func (w *Write) unsearchable(ctx context.Context) (map[string]int, error) {
	f, counts := passagesOf(w.Names), map[string]int{}
	f.MustNot = []api.Condition{{HasVector: new("")}}
	return counts, scan(ctx, w.Store, f, []string{RevisionKey}, func(_ api.PointID, p passage) { counts[p.Revision]++ })
}
