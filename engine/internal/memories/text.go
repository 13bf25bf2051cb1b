package memories

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/text"
)

const (
	// candidatesMin is the least number of candidates that a shard finds by each part of the
	// relevance. Searches with smaller limits all return the beginning of the same list.
	candidatesMin = 20
	// If recency or importance count, a search finds weightedFactor times as many candidates.
	weightedFactor = 5
)

// searchText ranks memories by their relevance to a text, whose vector r.search has.
func (m *Memories) searchText(ctx context.Context, r memoryRanking, d *api.Document) ([]backend.MemoryHit, error) {
	s, q := r.search, r.query
	spec, err := m.reader.SpecFor(ctx, s.Collection, s.Spec, d)
	if err != nil {
		return nil, err
	}
	scale, err := m.scaleOf(ctx, d.Model, spec, text.Script(d.Text))
	if err != nil {
		return nil, err
	}
	if r.corpus == allTexts { // documents are no chats
		scale.Chance = 0
	}
	if r.wordsOnly {
		scale.Discount = 1
	}
	ctx, leave, err := s.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	ask := func(round relevance.Round) ([]relevance.Findings, error) {
		return query.Ask(s.Shards, func(_ int, of query.Shard) (relevance.Findings, error) {
			return of.Evidence(ctx, &s.Search, round)
		})
	}
	zone, _ := api.ParseTimeZone(q.TimeZone) // the query was checked
	now := time.UnixMicro(cmp.Or(int64(q.AsOf), s.Now*1000)).In(zone)
	question := relevance.NewQuestion(d.Text, now, s.Spec.PassageModel(d.Model), scale)
	wanted := max(q.Limit, candidatesMin)
	if weighted(q) {
		wanted *= weightedFactor
	}
	found, err := ask(relevance.Round{Question: question, Wanted: wanted})
	if err != nil {
		return nil, err
	}
	ranking := relevance.NewRanking(question, found)
	r.outcome.Counts = ranking.Counts()
	var around []relevance.Findings
	if round, ok := ranking.SecondRound(); ok {
		if around, err = ask(round); err != nil {
			return nil, err
		}
	}
	r.outcome.Seen = seenIn(m.reader.Catalog, s.Collection, found, around)
	scored := ranking.Finish(around)
	relevant := make([]rankedMemory, min(len(scored), 2*wanted)) // some may be deleted before they are read
	for i := range relevant {
		of := &scored[i]
		of.Parts.Similarity = shard.Similarity(s.Order, shard.ScoreOf(s.Order, of.Distance))
		relevant[i] = rankedMemory{id: of.ID, score: of.Relevance(), parts: of.Parts, start: of.Start, end: of.End}
	}
	if err := r.addAll(ctx, relevant); err != nil {
		return nil, err
	}
	r.searches.WithLabelValues("text").Inc()
	return r.hits(ctx)
}

type scaleKey struct {
	model       string
	fingerprint string
	distance    api.Distance
	script      string
}

// ReadsScript reports whether the model of a spec can read a script, which text.Script names.
func (m *Memories) ReadsScript(ctx context.Context, spec *vectorindex.Spec, script string) (bool, error) {
	if script == text.Latin {
		return true, nil
	}
	e, err := m.reader.Models.For(&api.Document{}, spec)
	if err != nil {
		return false, err
	}
	s, err := m.scaleOf(ctx, e.Name(), spec, script)
	return s.Discount == 0, err
}

// scaleOf returns the scale of a model for questions in a script. The first call measures it.
func (m *Memories) scaleOf(ctx context.Context, model string, spec *vectorindex.Spec, script string) (s relevance.Scale, err error) {
	key := scaleKey{model, string(spec.Fingerprint), spec.Distance, script}
	if known, ok := m.scales.Load(key); ok {
		return known.(relevance.Scale), nil
	}
	if script == text.Latin {
		asked, stored, err := m.embedSamples(ctx, model, spec, relevance.ScaleTexts, relevance.ScaleTexts)
		if err != nil {
			return s, err
		}
		s = relevance.NewScale(asked, stored, spec.Compare(), spec.Distance == api.Manhattan)

		asked, stored, err = m.embedSamples(ctx, model, spec, relevance.ChatQuestions, relevance.ChatStatements)
		if err != nil {
			return s, err
		}
		s.SetChance(asked, stored, spec.Compare())
	} else {
		if s, err = m.scaleOf(ctx, model, spec, text.Latin); err != nil {
			return s, err
		}
		asked, stored, err := m.embedSamples(ctx, model, spec, relevance.ScriptTexts[script], relevance.ScriptTexts[script])
		if err != nil && api.CodeOf(err) != api.CodeNothingToEmbed {
			return s, err
		}
		if len(asked) == 0 || !s.Reads(asked, stored, spec.Compare()) {
			s.Discount = relevance.UnknownScriptDiscount
		}
	}
	m.scales.Store(key, s)
	return s, nil
}

// embedSamples returns the vectors of some questions, and of some stored texts.
func (m *Memories) embedSamples(ctx context.Context, model string, spec *vectorindex.Spec,
	questions, statements []string) (asked, stored [][]float32, err error) {
	e, err := m.reader.Models.For(&api.Document{Model: model}, spec)
	if err != nil {
		return nil, nil, err
	}
	var made [2][][]float32
	for i, texts := range [][]string{questions, statements} {
		batch := schema.TextBatch{Queries: i == 0}
		for _, s := range texts {
			batch.Add(e, s, func(v []float32) { made[i] = append(made[i], comparableVector(spec, v)) })
		}
		if err := batch.Embed(admission.AsQuery(ctx)); err != nil { // a search waits for it
			return nil, nil, fmt.Errorf("measure the similarity of unrelated texts: %w", err)
		}
	}
	return made[0], made[1], nil
}

// comparableVector returns a copy of a model's vector, scaled as the distance needs it.
func comparableVector(spec *vectorindex.Spec, v []float32) []float32 {
	v = slices.Clone(v)
	if spec.Distance == api.Cosine {
		spec.Normalize(v)
	}
	return v
}
