package quota

import (
	"context"
	"time"

	"github.com/vectord/vectord/internal/admission"
)

// growTime limits the wait of a request that holds memory already. All requests that fill the
// budget might be waiting for each other. admission.Await uses half of this time.
const growTime = 4 * time.Second

// Await calls take until it gets memory for a request that holds so many bytes. It gives up as
// admission.Await does, or sooner if the request holds any.
func Await(ctx context.Context, held int, take func() error) error {
	if held > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, growTime)
		defer cancel()
	}
	return admission.Await(ctx, take)
}

// Repeat calls read, which must change nothing. If the response of p has lacked memory, read must
// return all that it has taken, and report how many bytes it wanted. Repeat then calls it again
// when these are free, and gives up as admission.Await does. The result is the last error of read.
//
// A read cannot wait where it lacks the memory, because it holds a permit to compute, and may hold
// locks.
func (m *Memory) Repeat(ctx context.Context, p Principal, read func() (wanted int, err error)) error {
	wanted, err := read()
	mayFit := func() bool { return wanted > 0 && wanted <= m.RequestBytesMax() }
	if !mayFit() {
		return err
	}

	_ = admission.Await(ctx, func() error { // err has the outcome
		if full := m.Grow(p, 0, wanted); full != nil {
			return full
		}
		m.Return(p, wanted)

		wanted, err = read()
		if mayFit() {
			return err
		}
		return nil
	})
	return err
}

// bytesPerTimeout is the size of the largest request that gets only the usual time.
const bytesPerTimeout = 32 << 20

// TimeFor returns the time for a request of so many bytes, if a small one gets the usual time.
func TimeFor(bytes int, usual time.Duration) time.Duration {
	return usual * time.Duration(1+max(bytes-1, 0)/bytesPerTimeout)
}
