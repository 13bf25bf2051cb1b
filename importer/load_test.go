package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/test/standin"
)

func TestLoad(t *testing.T) {
	f := func(points, batch, concurrency int, skip uint64, wantUpserts int) {
		t.Helper()
		s, server := standin.New(t)
		s.Dim = 2
		var prefixes []uint64
		l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: batch, Concurrency: concurrency, Skip: skip,
			Acknowledged: func(n uint64) { prefixes = append(prefixes, n) }}
		report, err := l.Run(t.Context(), &standin.Rows{N: points})
		if err != nil {
			t.Fatal(err)
		}
		if report.Points != uint64(points) || s.Upserts != wantUpserts || report.Batches != wantUpserts ||
			len(s.Points) != points-int(skip) {
			t.Errorf("%d points in batches of %d, %d skipped: %+v, %d upserts of %d points", points, batch, skip,
				report, s.Upserts, len(s.Points))
		}
		for id, v := range s.Points {
			if float32(id.Number()) != v[0] || id.Number() < skip {
				t.Errorf("point %v has the vector %v", id, v)
			}
		}
		last := skip
		for _, n := range prefixes {
			if n <= last {
				t.Errorf("acknowledged %v, which does not rise", prefixes)
			}
			last = n
		}
		if last != uint64(points) {
			t.Errorf("acknowledged up to %d of %d", last, points)
		}
	}
	f(1, 1, 1, 0, 1)
	f(10, 3, 1, 0, 4)
	f(10, 5, 4, 0, 2)
	f(1000, 7, 8, 0, 143)
	f(10, 3, 2, 4, 2)
	f(10, 3, 2, 10, 0)
}

// TestLoadPrefix delays the first batch until later batches are done. No point may count as
// acknowledged before the first batch is acknowledged.
func TestLoadPrefix(t *testing.T) {
	first := make(chan struct{})
	var once sync.Once
	s, server := standin.New(t)
	s.Dim = 2
	l := Load{Collection: "c", Batch: 1, Concurrency: 3, Client: standin.NewClient(t, server.URL)}
	l.Acknowledged = func(n uint64) {
		select {
		case <-first:
		default:
			t.Errorf("%d points acknowledged before the first", n)
		}
	}
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		points, err := standin.UpsertedPoints(r, body)
		if err != nil || len(points) != 1 {
			t.Errorf("%d points, %v", len(points), err)
			return
		}
		switch points[0].ID.Number() {
		case 0:
			<-first
		case 5: // as far ahead as the other two clients may get
			once.Do(func() { close(first) })
		case 6:
			select {
			case <-first:
			default:
				t.Error("a batch beyond the bound was sent before the first was acknowledged")
			}
		}
		io.WriteString(w, `{"result":{}}`)
	})
	if report, err := l.Run(t.Context(), &standin.Rows{N: 20}); err != nil || report.Points != 20 {
		t.Fatal(report, err)
	}
}

// repeated is a data set whose points have the ids from 0 to ids-1 again and again.
type repeated struct {
	standin.Rows
	ids int
}

func (r *repeated) Next() (api.Point, error) {
	p, err := r.Rows.Next()
	p.ID = api.NumberID(p.ID.Number() % uint64(r.ids))
	return p, err
}

// TestLoadRepeatedIDs checks that the last point with an id remains, although the server is slower
// to write earlier batches.
func TestLoadRepeatedIDs(t *testing.T) {
	const points, ids = 40, 5
	s, server := standin.New(t)
	s.Dim = 2
	var requests atomic.Int32
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(time.Duration(3-requests.Add(1)%4) * time.Millisecond)
		s.ServeHTTP(w, r)
	})
	for _, batch := range []int{1, 3, 7} { // the largest contains ids twice
		l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: batch, Concurrency: 8}
		if _, err := l.Run(t.Context(), &repeated{standin.Rows{N: points}, ids}); err != nil {
			t.Fatal(err)
		}
		for id, v := range s.Points {
			if want := float32(points - ids + int(id.Number())); v[0] != want {
				t.Errorf("batches of %d: point %v has the vector %v, want that of row %v", batch, id, v, want)
			}
		}
	}
}

func TestLoadWaitsForMemory(t *testing.T) {
	f := func(patience time.Duration, wantPoints uint64, wantRefused int) {
		t.Helper()
		s, server := standin.New(t)
		s.Dim = 2
		s.Refuse = func(upsert int) int {
			if upsert == 2 {
				return http.StatusInsufficientStorage
			}
			return 0
		}
		l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: 10, Concurrency: 1, Patience: patience}
		report, err := l.Run(t.Context(), &standin.Rows{N: 30})
		if report.Points != wantPoints || report.Refused != wantRefused || (err == nil) != (wantPoints == 30) {
			t.Errorf("patience %v: %+v, %v", patience, report, err)
		}
	}
	f(0, 10, 0)
	f(time.Hour, 30, 1)
}

func TestLoadFailures(t *testing.T) {
	s, server := standin.New(t)
	s.Dim = 2
	l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: 10, Concurrency: 1}

	s.Refuse = func(upsert int) int {
		if upsert > 3 {
			return 400
		}
		return 0
	}
	report, err := l.Run(t.Context(), &standin.Rows{N: 100})
	if err == nil || !strings.Contains(err.Error(), "points 30 to 39") || report.Points != 30 {
		t.Errorf("a refused batch: %+v, %v", report, err)
	}

	s.Upserts, s.Refuse = 0, func(upsert int) int {
		if upsert%2 == 1 {
			return 503 // every batch succeeds at its second attempt
		}
		return 0
	}
	if report, err := l.Run(t.Context(), &standin.Rows{N: 30}); err != nil || report.Points != 30 {
		t.Errorf("a busy server: %+v, %v", report, err)
	}
	s.Refuse = nil

	ctx, cancel := context.WithCancel(t.Context())
	interrupted := l
	interrupted.Acknowledged = func(uint64) { cancel() }
	if report, err := interrupted.Run(ctx, &standin.Rows{N: 1000}); !errors.Is(err, context.Canceled) ||
		report.Points < 10 || report.Points == 1000 {
		t.Errorf("interrupted: %+v, %v", report, err)
	}

	f := func(want string, change func(l *Load), n int) {
		t.Helper()
		changed := l
		change(&changed)
		if _, err := changed.Run(t.Context(), &standin.Rows{N: n}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	f("batch: 0 invalid", func(l *Load) { l.Batch = 0 }, 1)
	f("batch: 10001 invalid", func(l *Load) { l.Batch = api.MaxBatchPoints + 1 }, 1)
	f("concurrency: 0 invalid", func(l *Load) { l.Concurrency = 0 }, 1)
	f("empty", func(*Load) {}, 0)
	f("3 points, of which 4 were to be skipped", func(l *Load) { l.Skip = 4 }, 3)
	f("point 0 of the data set (id 0) has 2 components, expected 3", func(l *Load) { l.Dim = 3 }, 1)
}

// wide returns points with the longest allowed vectors.
type wide struct{ left int }

func (w *wide) Next() (api.Point, error) {
	if w.left == 0 {
		return api.Point{}, io.EOF
	}
	w.left--
	return api.Point{Vectors: api.Unnamed(make([]float32, api.MaxDimension))}, nil
}

// TestLoadBatchBytes checks that a batch with long vectors ends at its size limit, before it has
// the requested number of points.
func TestLoadBatchBytes(t *testing.T) {
	s, server := standin.New(t)
	s.Dim = api.MaxDimension
	l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: 1000, Concurrency: 1}
	perBatch := batchBytesMax / (vectorTextBytes * api.MaxDimension)
	report, err := l.Run(t.Context(), &wide{left: perBatch + 1})
	if err != nil || report.Batches != 2 {
		t.Errorf("%d points of %d components: %+v, %v, want 2 batches", perBatch+1, api.MaxDimension, report, err)
	}
}

// TestLoadNamed checks that all vectors of a point are sent, and not only the default one.
func TestLoadNamed(t *testing.T) {
	var sent []api.Point
	_, server := standin.New(t)
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err == nil {
			sent, err = standin.UpsertedPoints(r, body)
		}
		if err != nil {
			t.Error(err)
		}
		fmt.Fprint(w, `{"result":{}}`)
	})
	point := api.Point{ID: api.NumberID(7), Payload: []byte(`{"text":"a b"}`), Vectors: api.Vectors{
		{Name: "dense", Vector: api.Dense([]float32{1, 2})},
		{Name: "sparse", Vector: api.Sparse([]uint32{3, 5}, []float32{0.5, 0.25})}}}
	l := Load{Client: standin.NewClient(t, server.URL), Collection: "c", Batch: 10, Concurrency: 1}
	if _, err := l.Run(t.Context(), &one{point}); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(sent, []api.Point{point}) {
		t.Errorf("sent %+v, want %+v", sent, point)
	}
}

// one is a data set with a single point.
type one struct{ api.Point }

func (o *one) Next() (api.Point, error) {
	p := o.Point
	o.Point = api.Point{}
	if p.Vectors == nil {
		return p, io.EOF
	}
	return p, nil
}
