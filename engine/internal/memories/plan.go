package memories

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// plan has all that a write has decided. If the write needs several commands, it first records the
// plan under its idempotency key. A repetition then follows that plan, and does not decide again.
//
// The record outlasts the forgetting of memories, so a plan has no texts, scopes or vectors.
type plan struct {
	Time      int64      `json:"time"`      // of the decisions, in milliseconds
	Decisions []decision `json:"decisions"` // one for each memory of the request
}

// decision is the outcome of one memory. Its partner is the memory that takes its place, or that it
// supersedes.
type decision struct {
	api.MemoryResult
	// PartnerDigest tells a stored partner from an unrelated memory that gets its id later.
	PartnerDigest uint32 `json:"digest,omitempty"`
	// PartnerUses is how often a stored partner had been used before the write.
	PartnerUses uint64 `json:"uses,omitempty"`
}

// partnerID returns the id of the decision's partner. ok is false if it has none.
func (d *decision) partnerID() (id api.PointID, ok bool) {
	switch {
	case isSkip(d.Outcome):
		return d.ID, true
	case d.Outcome == api.MemorySuperseded:
		return *d.Superseded, true
	}
	return api.PointID{}, false
}

// isSkip reports whether an outcome says that another memory takes the place of the new one.
func isSkip(outcome api.MemoryOutcome) bool {
	return outcome == api.MemorySkipped || outcome == api.MemoryRefreshed
}

// valid reports whether a write of so many memories can follow the plan. In a ledger, a lying
// member may have recorded it.
func (p *plan) valid(memories int) bool {
	superseded := map[api.PointID]bool{}
	for _, d := range p.Decisions {
		if d.Outcome != api.MemorySuperseded {
			continue
		}
		if d.Superseded == nil || superseded[*d.Superseded] {
			return false
		}
		superseded[*d.Superseded] = true
	}
	return len(p.Decisions) == memories
}

func (p *plan) results() []api.MemoryResult {
	results := make([]api.MemoryResult, len(p.Decisions))
	for i := range p.Decisions {
		results[i] = p.Decisions[i].MemoryResult
	}
	return results
}

// progress is what the attempts of a request have recorded. Under the request's key, a write of one
// command has its results, and a write of several commands has its plan.
type progress struct {
	done    bool
	results []api.MemoryResult // nil unless done
	request Writer             // for the request's key

	// Only for a write of several commands:
	plan    *plan
	encoded []byte // the plan as it is recorded
	steps   Writer // for a key of the plan, under which the shards record its steps and its end
}

// readProgress reads the records of earlier attempts. It returns an error if another request has
// used the key.
func (w *Write) readProgress(ctx context.Context, writers Writers) (progress, error) {
	p := progress{request: writers(w.key, w.fingerprint)}
	record, found, err := p.request.RecordedResult(ctx)
	if err != nil || !found {
		return p, err
	}

	if json.Unmarshal(record, &p.results) == nil { // results are an array, and a plan is an object
		p.done = true
		return p, nil
	}

	p.encoded = record
	err = json.Unmarshal(record, &p.plan)
	if err != nil || !p.plan.valid(len(w.items)) {
		return p, commands.ErrKeyReused
	}

	// The records of steps expire later than the plan. With the hash in their key, they cannot count
	// for the next request that uses the same key.
	stepsKey := fmt.Sprintf("plan %016x %s", xxh3.Hash(record), w.key)
	p.steps = writers(stepsKey, w.fingerprint)
	if _, p.done, err = p.steps.RecordedResult(ctx); err != nil {
		return p, err
	}
	if p.done {
		p.results = p.plan.results()
	}
	return p, nil
}

// commitWithPlan records w.plan, and then applies its operations.
func (w *Write) commitWithPlan(ctx context.Context, writers Writers, request Writer, ops operations) error {
	// The plan drops a text because a stored memory has it. So that memory must last long enough
	// before the plan is recorded. If the attempt ends here, the next one decides the same.
	if _, err := writers("", 0).Commit(ctx, Changes{Steps: [][]api.Operation{ops.extensions}}); err != nil {
		return err
	}

	encoded, err := json.Marshal(w.plan)
	if err != nil {
		return err
	}
	if _, err := request.Commit(ctx, Changes{Result: encoded}); err != nil {
		return err
	}

	// The locks do not hold back every other attempt: it may need none, or run on a former leader.
	// The log keeps the first plan. If that is another one, this attempt begins again and follows it.
	recorded, err := w.readProgress(ctx, writers)
	if err != nil {
		return err
	}
	if !bytes.Equal(recorded.encoded, encoded) {
		return catalog.ErrStale()
	}
	return recorded.complete(ctx, ops)
}

// complete applies the steps of the recorded plan, and records its end. Each shard skips the steps
// that it has applied before.
func (p *progress) complete(ctx context.Context, ops operations) error {
	steps := [][]api.Operation{ops.upserts, ops.marks, ops.lateMarks}
	_, err := p.steps.Commit(ctx, Changes{Steps: steps, Result: []byte("done")})
	return err
}

// follow returns the operations that carry out the plan of an earlier attempt.
func (w *Write) follow(ctx context.Context, recorded *plan) (operations, error) {
	w.plan = *recorded
	w.setTimes()
	if err := w.readExisting(ctx); err != nil {
		return operations{}, err
	}

	var partners []api.PointID
	for i := range w.plan.Decisions {
		if id, ok := w.plan.Decisions[i].partnerID(); ok {
			partners = append(partners, id)
		}
	}
	if err := w.load(ctx, partners...); err != nil {
		return operations{}, err
	}

	for i := range w.items {
		if err := w.carryOut(ctx, i); err != nil {
			return operations{}, err
		}
	}
	return w.operations()
}
