package shard

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage"
)

// searchText answers a text query, exactly. Writers wait while it scores the texts, but not while
// it reads the hits.
func (s *Shard) searchText(ctx context.Context, q *Search) ([]api.Hit, error) {
	var hits []api.Hit
	var snapshot *storage.Snapshot
	err := s.settled(ctx, q.Filter, q.Now, func(found *payloadindex.Matches) (err error) {
		snapshot = s.Store.NewSnapshot()
		hits, err = s.bestTexts(q, found)
		return err
	})
	if snapshot != nil {
		defer snapshot.Close()
	}
	if err != nil {
		return nil, err
	}
	if !q.Selection.Payload && !q.Selection.Vectors {
		return hits, reqctx.ReserveResponse(ctx, len(hits)*api.RecordBytes)
	}
	var read admission.Steps
	for i := range hits {
		if err := read.Next(ctx); err != nil {
			return nil, err
		}
		id, version := hits[i].ID, hits[i].Version
		row, ok, err := snapshot.Point(s.ID, id)
		if err == nil && !ok {
			err = fmt.Errorf("point %s has a slot and no row", id)
		}
		if err != nil {
			return nil, err
		}
		record, err := s.record(ctx, &q.Request, snapshot.Reader, id, row)
		if err != nil {
			return nil, err
		}
		hits[i].Record = api.Record{ID: id, Version: version, Payload: record.Payload, Vectors: record.Vectors}
	}
	return hits, nil
}

// bestTexts returns the hits of a text query, without payloads and vectors. The caller locks out
// writers.
func (s *Shard) bestTexts(q *Search, found *payloadindex.Matches) ([]api.Hit, error) {
	matching := s.Size()
	if found != nil {
		matching = found.Count
	}
	var top index.Top
	top.ResetTies(min(q.Wanted+len(q.Exclude), matching), s.slots.compare)
	scored, threshold := 0, q.Query.ScoreThreshold
	err := s.Fields.ScoreTexts(q.Field, q.Query.Text, q.Tokens, found.AsFilter(), func(slot uint32, score float32) {
		scored++
		if threshold == nil || score > *threshold {
			top.Offer(index.Neighbor{Slot: slot, Distance: -score})
		}
	})
	var hits []api.Hit
	for _, n := range top.AppendSorted(nil) {
		p, ok := s.slots.get(n.Slot)
		if _, excluded := q.Exclude[p.id]; ok && !excluded && len(hits) < q.Wanted {
			hits = append(hits, api.Hit{Record: api.Record{ID: p.id, Version: p.version}, Score: -n.Distance})
		}
	}
	q.Explain.Add(api.Explanation{Plans: []string{"text"}, Matching: matching, Candidates: scored, Exact: true})
	return hits, err
}
