package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/service"
)

// LoadConcurrencyMax limits the number of batches that are sent at the same time.
const LoadConcurrencyMax = 256

// batchBytesMax limits the size of a batch, so that its JSON stays well below 32 MiB, the limit of
// a server for one request.
const batchBytesMax = 16 << 20

// A load sends at most loadAheadMax × Concurrency batches from the oldest unacknowledged one on. If
// it ends early and is continued, the acknowledged ones among these batches are written again.
const loadAheadMax = 2

// refusedPause is how long a load waits before it sends a refused batch again.
const refusedPause = 200 * time.Millisecond

// vectorTextBytes is the estimated size of one component in JSON.
const vectorTextBytes = 13

// Load writes the points of a data set into a collection. It sends several batches at the same
// time. If several points have the same id, the last one remains.
type Load struct {
	Client      *client.Client
	Collection  string
	Dim         int    // dimension of plain vectors, which have no name; 0: that of the first one
	Batch       int    // points per request, from 1 to api.MaxBatchPoints
	Concurrency int    // simultaneous requests, from 1 to LoadConcurrencyMax
	Skip        uint64 // number of points at the start of the data set that were already written

	// ShardKey, if not nil, returns the shard key of the point that was read last; nil: none.
	ShardKey func() *api.ShardKey

	// Patience is how long a batch is sent again while the server refuses it for lack of memory,
	// disk or time, or lets it time out. This is in addition to the retries of Client.
	Patience time.Duration

	// Acknowledged, if not nil, is called with the number of points from the start of the data set
	// that are durable. The number increases with each call. Calls do not overlap.
	Acknowledged func(points uint64)
	// Written, if not nil, is called with the time that each batch took, including encoding and
	// retries. Calls do not overlap.
	Written func(took time.Duration)
}

// LoadReport is the result of a load.
type LoadReport struct {
	Points  uint64 // acknowledged points from the start of the data set without a gap, including the skipped ones
	Batches int
	Refused int // how often a batch was sent again within Load.Patience
	Seconds float64
}

// Run writes the points from r. It returns when the last one is acknowledged, or after the first
// error. After an error, it is unknown whether the batches that were being sent have been written.
// LoadReport.Points says where to continue.
func (l *Load) Run(ctx context.Context, r table.Reader) (LoadReport, error) {
	if l.Batch < 1 || l.Batch > api.MaxBatchPoints {
		return LoadReport{}, fmt.Errorf("batch: %d invalid, must be from 1 to %d", l.Batch, api.MaxBatchPoints)
	}
	if l.Concurrency < 1 || l.Concurrency > LoadConcurrencyMax {
		return LoadReport{}, fmt.Errorf("concurrency: %d invalid, must be from 1 to %d", l.Concurrency, LoadConcurrencyMax)
	}
	begin := time.Now()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	state := loadState{acknowledged: l.Acknowledged, written: l.Written, points: l.Skip,
		ends:    make(map[int]uint64),
		writing: make(map[api.PointID]chan struct{}),
		ahead:   make(chan struct{}, loadAheadMax*l.Concurrency)}
	batches := make(chan batch)
	var refused atomic.Int64
	var workers sync.WaitGroup
	for range l.Concurrency {
		workers.Go(func() {
			for b := range batches {
				sent := time.Now()
				if err := l.write(ctx, b, &refused); err != nil {
					cancel(fmt.Errorf("points %d to %d of the data set: %w", b.end-uint64(len(b.points)), b.end-1, err))
					continue // read stops, and requests that were still to be sent fail because ctx has ended
				}
				state.done(b, time.Since(sent))
			}
		})
	}
	if err := l.read(ctx, r, batches, &state); err != nil {
		cancel(err)
	}
	close(batches)
	workers.Wait()

	report := LoadReport{Points: state.points, Batches: state.batches, Seconds: time.Since(begin).Seconds(),
		Refused: int(refused.Load())}
	if ctx.Err() != nil {
		return report, context.Cause(ctx)
	}
	return report, nil
}

// write writes one batch, and counts the refusals.
func (l *Load) write(ctx context.Context, b batch, refused *atomic.Int64) error {
	for end := time.Now().Add(l.Patience); ; refused.Add(1) {
		err := l.send(ctx, b)
		switch client.StatusOf(err) {
		case http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusInsufficientStorage,
			http.StatusRequestTimeout:
			if time.Now().Before(end) && service.Sleep(ctx, refusedPause) == nil {
				continue
			}
		}
		return err
	}
}

func (l *Load) send(ctx context.Context, b batch) (err error) {
	if b.key == nil {
		_, err = l.Client.Load(ctx, l.Collection, b.points, api.WriteOptions{})
		return err
	}
	op := api.Operation{Kind: api.OpUpsert, Points: b.points, ShardKeys: transfer.OnlyKey(*b.key)}
	_, err = l.Client.Points().Write(ctx, l.Collection, []api.Operation{op}, api.WriteOptions{})
	return err
}

// batch contains consecutive points of the data set. The field end is the row after the last one.
type batch struct {
	key     *api.ShardKey // of all points; nil: none
	number  int
	end     uint64
	points  []api.Point
	written chan struct{} // closed when the batch is acknowledged
}

// read divides the data set into batches and sends each to the channel out, once the state permits
// it. It stops if ctx ends.
func (l *Load) read(ctx context.Context, r table.Reader, out chan<- batch, state *loadState) error {
	dim := l.Dim
	b := batch{}
	size := 0
	row := uint64(0) // row of the next point
	send := func() error {
		b.end, b.written = row, make(chan struct{})
		if err := state.begin(ctx, b); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case out <- b:
		}
		b = batch{number: b.number + 1, points: make([]api.Point, 0, l.Batch)}
		size = 0
		return nil
	}
	for {
		p, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if size := plainDim(&p); size != 0 {
			if dim == 0 {
				dim = size
			}
			if size != dim {
				return fmt.Errorf("point %d of the data set (id %s) has %d components, expected %d", row, p.ID, size, dim)
			}
		}
		if row < l.Skip {
			row++
			continue
		}
		pointBytes := len(p.Payload)
		for _, v := range p.Vectors {
			pointBytes += vectorTextBytes * (len(v.Values) + len(v.Indices))
			if v.Text != nil {
				pointBytes += len(v.Text.Text)
			}
		}
		var key *api.ShardKey
		if l.ShardKey != nil {
			key = l.ShardKey()
		}
		if len(b.points) > 0 && (len(b.points) == l.Batch || size+pointBytes > batchBytesMax || key != nil && *key != *b.key) {
			if err := send(); err != nil {
				return err
			}
		}
		row++
		size += pointBytes
		own := p
		own.Vectors, own.Payload = slices.Clone(p.Vectors), slices.Clone(p.Payload)
		for i := range own.Vectors {
			own.Vectors[i].Vector = own.Vectors[i].Clone()
		}
		b.points, b.key = append(b.points, own), key
	}
	switch {
	case row == 0:
		return errors.New("the data set is empty")
	case row < l.Skip:
		return fmt.Errorf("the data set has %d points, of which %d were to be skipped", row, l.Skip)
	case len(b.points) > 0:
		return send()
	}
	return nil
}

// plainDim returns the dimension of a point's vector without a name, or 0 if the point has no such
// vector or it is a multivector.
func plainDim(p *api.Point) int {
	if v, ok := p.Vectors.Get(""); ok && v.Kind == api.DenseVector {
		return len(v.Values)
	}
	return 0
}

// loadState collects the acknowledgements, which can arrive in any order.
type loadState struct {
	acknowledged func(points uint64)
	written      func(took time.Duration)

	mu      sync.Mutex // guards the fields below
	batches int
	points  uint64         // all points before this one are acknowledged
	next    int            // number of the batch that starts at points
	ends    map[int]uint64 // ends of later batches that are already acknowledged, by batch number
	ahead   chan struct{}  // contains one element for each sent batch that starts at points or later
	// writing has the ids in unacknowledged batches, each with the channel "written" of its batch.
	writing map[api.PointID]chan struct{}
}

// begin waits until b may be sent. No other batch with one of its ids may be on its way then,
// because the server could write the two in any order.
func (s *loadState) begin(ctx context.Context, b batch) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case s.ahead <- struct{}{}:
	}
	for i := range b.points {
		if err := s.claim(ctx, b.points[i].ID, b.written); err != nil {
			return err
		}
	}
	return nil
}

func (s *loadState) claim(ctx context.Context, id api.PointID, written chan struct{}) error {
	for {
		s.mu.Lock()
		earlier, taken := s.writing[id]
		if !taken || earlier == written {
			s.writing[id] = written
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-earlier:
		}
	}
}

func (s *loadState) done(b batch, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range b.points {
		delete(s.writing, b.points[i].ID)
	}
	close(b.written)
	if s.written != nil {
		s.written(took)
	}
	s.batches++
	s.ends[b.number] = b.end
	for {
		end, ok := s.ends[s.next]
		if !ok {
			return
		}
		delete(s.ends, s.next)
		<-s.ahead
		s.next++
		s.points = end
		if s.acknowledged != nil {
			s.acknowledged(end)
		}
	}
}
