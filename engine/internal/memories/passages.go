package memories

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
)

// withPassages is the payload of a memory.
type withPassages struct {
	*api.Memory
	Passages *relevance.Passages `json:"_passages,omitempty"` // see api.PassagesKey
}

// EmbedPassages makes the vectors of the passages of long texts. It skips memories whose vector
// comes from the client, because the server may not have their model.
func (w *Write) EmbedPassages(ctx context.Context) error {
	for i := range w.items {
		item := &w.items[i]
		m := &item.memory
		spec, err := w.Collection.Spec(m.Using)
		if err != nil {
			return err
		}
		if m.Vector != nil || spec.Kind != api.DenseVector {
			continue
		}

		e, err := w.of.reader.ModelFor(ctx, w.Collection, spec, &api.Document{Text: m.Text, Model: m.Model})
		if err != nil {
			return err
		}
		item.passages, item.truncated, err = PassagesOf(ctx, e, spec, m.Text)
		if err != nil {
			return err
		}
	}
	return nil
}

// PassagesOf splits a text and embeds its passages. It returns nil if the model reads the whole
// text at once. truncated says that the text has more passages than a memory may have.
func PassagesOf(ctx context.Context, e schema.Embedder, spec *vectorindex.Spec, s string) (_ *relevance.Passages, truncated bool, err error) {
	ends := split(e, s)
	if len(ends) == 1 {
		return nil, false, nil
	}

	p, err := embedPassages(ctx, e, spec, s, ends[:min(len(ends), api.MaxMemoryPassages)])
	return p, len(ends) > api.MaxMemoryPassages, err
}

// IsLong reports whether a text has several passages for a model.
func IsLong(e schema.Embedder, s string) bool { return len(split(e, s)) > 1 }

func split(e schema.Embedder, s string) (ends []int) {
	return text.Split(s, func(passage string) bool { return !e.Truncates(passage, false) })
}

// OutdatedText returns the text of a memory, unless its passages come from the model of the spec.
// It returns "" for other points. hasPassages says that another model made its passages.
func OutdatedText(object []byte, spec *vectorindex.Spec) (_ string, hasPassages bool) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return "", false
	}
	defer parsed.Close()

	s, _ := parsed.Root.Get("text").Text()
	_, isMemory := parsed.Root.Get("kind").Text()
	model, hasPassages := parsed.Root.Get(api.PassagesKey, "model").Text()
	upToDate := hasPassages && string(model) == spec.PassageModel(spec.Model)
	if !isMemory || upToDate {
		return "", false
	}
	return string(s), hasPassages
}

// IsStored reports whether a payload comes from a write of memories. Other points may have a text
// and a kind too, and an upgrade must not change their payloads.
func IsStored(object []byte) bool {
	var m struct {
		Scope *api.MemoryScope `json:"scope"`
		Uses  *uint64          `json:"uses"`
	}
	return json.Unmarshal(object, &m) == nil && m.Scope != nil && m.Uses != nil
}

// embedPassages embeds the passages of a text, which end at the given offsets.
func embedPassages(ctx context.Context, e schema.Embedder, spec *vectorindex.Spec, s string, ends []int) (*relevance.Passages, error) {
	if err := reqctx.AwaitMemory(ctx, 2*spec.Dim*len(ends)); err != nil { // the codes, and their JSON
		return nil, err
	}

	made := make([][]float32, len(ends))
	embed := func(from, to int) error {
		var batch schema.TextBatch
		for i := from; i < to; i++ {
			start := 0
			if i > 0 {
				start = ends[i-1]
			}
			batch.Add(e, s[start:ends[i]], func(v []float32) { made[i] = comparableVector(spec, v) })
		}
		return batch.Embed(ctx)
	}

	err := embed(0, len(ends))
	if err != nil && !lacksWords(err) {
		return nil, err
	}
	if err != nil { // some passages get no vector, so each needs a call of its own
		for i := range ends {
			if err := embed(i, i+1); err != nil && !lacksWords(err) {
				return nil, err
			}
		}
	}
	return relevance.NewPassages(spec.PassageModel(e.Name()), s, ends, made, spec.Dim), nil
}

// lacksWords reports whether a model has refused a text because it finds nothing to embed in it.
func lacksWords(err error) bool { return api.KindOf(err) == api.KindUnprocessable }
