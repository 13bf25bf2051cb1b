package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
)

// Partial is the error of a call that may store only some of its items. It says how far the call
// has come, and wraps the error that has ended it. Items are named by their positions in the call.
//
// R is api.Submitted for Submit, and api.CallOutcome for Call. For Change it is int: its items are
// its requests, and their results are the numbers of changed tasks.
type Partial[R any] struct {
	Stored    map[int]R // the results so far
	Unknown   []int     // the items that may be stored
	NotStored []int     // the items that were never sent, or were refused

	err    error
	resume func(context.Context) ([]R, error)
}

// Error returns the text of the wrapped error, and the numbers of the items if some are stored.
func (p *Partial[R]) Error() string {
	if len(p.Stored) == 0 {
		return p.err.Error()
	}
	return fmt.Sprintf("%v (stored: %d, perhaps stored: %d, not stored: %d)",
		p.err, len(p.Stored), len(p.Unknown), len(p.NotStored))
}

// Unwrap returns the error that has ended the call, with the effect of the whole call.
func (p *Partial[R]) Unwrap() error {
	return withEffect(p.err, unknownIf(len(p.Stored)+len(p.Unknown) > 0))
}

// Resume sends the items that are not in Stored, tasks under their first idempotency keys. It
// returns the results of all items, or another Partial. The items must not have changed.
//
// A Change has no key. So if a request that redrives tasks or sets their RunAt is in Unknown,
// Resume sends nothing and returns an error.
func (p *Partial[R]) Resume(ctx context.Context) ([]R, error) { return p.resume(ctx) }

// manyItems is a call whose items of the type T each get a result of the type R.
type manyItems[T, R any] struct {
	items []T
	// send returns a result for each item, also with an error. Each item that is not surely stored
	// has an error with its own effect in its result. If the items do not fit into one request,
	// send takes only the first ones, and returns their results.
	send  func(context.Context, []T) ([]R, error)
	errIn func(*R) *error
}

func errInSubmitted(s *api.Submitted) *error { return &s.Err }
func errInOutcome(o *api.CallOutcome) *error { return &o.Err }

var errNotSent = api.Errorf(api.KindInternal, "not sent, because an earlier request has failed")

// run makes the call.
func (m manyItems[T, R]) run(ctx context.Context) ([]R, error) {
	results, err := m.send(ctx, m.items)
	sent := len(results)
	results = append(results, failAll(make([]R, len(m.items)-sent), m.errIn, errNotSent)...)
	if err != nil {
		return m.finish(results, err)
	}
	return m.finish(results, m.sendMissing(ctx, results, sent))
}

// resume sends the items whose earlier results have errors.
func (m manyItems[T, R]) resume(ctx context.Context, earlier []R) ([]R, error) {
	results := slices.Clone(earlier)
	return m.finish(results, m.sendMissing(ctx, results, 0))
}

// sendMissing sends the items from first on whose results have errors, and replaces these results.
// It stops at the first request that fails.
func (m manyItems[T, R]) sendMissing(ctx context.Context, results []R, first int) error {
	var positions []int
	var items []T
	for i := first; i < len(results); i++ {
		if *m.errIn(&results[i]) != nil {
			positions, items = append(positions, i), append(items, m.items[i])
		}
	}

	for len(items) > 0 {
		later, err := m.send(ctx, items)
		sent := positions[:len(later)]
		for at, i := range sent {
			refusal := m.errIn(&later[at])
			*refusal = afterLoss(*refusal, mayHaveEffect(*m.errIn(&results[i])))
			results[i] = later[at]
		}
		if err != nil {
			return withOrigin(err, sent)
		}
		positions, items = positions[len(sent):], items[len(sent):]
	}
	return nil
}

// withOrigin adds to the refusal of a request where in the call its items begin, because the server
// names them by their positions in the request.
func withOrigin(err error, positions []int) error {
	n := len(positions)
	if StatusOf(err) == 0 || n == 0 || positions[n-1] < n {
		return err
	}

	gaps := ""
	if positions[n-1]-positions[0] >= n {
		gaps = ", and skip the stored items"
	}
	return fmt.Errorf("%w (positions in this message count from item %d%s)", err, positions[0], gaps)
}

// finish returns what the caller gets. If the call succeeds, but the effect on an item is unknown,
// the error of that item becomes a Partial, because the caller may not know the item's key.
func (m manyItems[T, R]) finish(results []R, err error) ([]R, error) {
	var partial *Partial[R]
	if err != nil {
		partial = m.partial(results)
		partial.err = err
		return nil, partial
	}

	for i := range results {
		refusal := m.errIn(&results[i])
		if !mayHaveEffect(*refusal) {
			continue
		}
		if partial == nil {
			partial = m.partial(slices.Clone(results))
		}
		own := *partial
		own.err = *refusal
		*refusal = &own
	}
	return results, nil
}

// partial returns a Partial without its error. It keeps results.
func (m manyItems[T, R]) partial(results []R) *Partial[R] {
	p := &Partial[R]{Stored: map[int]R{}}
	p.resume = func(ctx context.Context) ([]R, error) { return m.resume(ctx, results) }
	for i := range results {
		switch err := *m.errIn(&results[i]); {
		case err == nil:
			p.Stored[i] = results[i]
		case mayHaveEffect(err):
			p.Unknown = append(p.Unknown, i)
		default:
			p.NotStored = append(p.NotStored, i)
		}
	}
	return p
}

// failAll gives all results the same error.
func failAll[R any](results []R, errIn func(*R) *error, err error) []R {
	for i := range results {
		*errIn(&results[i]) = err
	}
	return results
}
