package monitor

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestHistory measures for more than a day.
func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))) // begin with a minute
		start := time.Now().Unix()
		seconds := func() float64 { return float64(time.Now().Unix() - start) }
		h := NewHistory([]SeriesGroup{{
			Series: []Series{{Name: "total", Total: true}, {Name: "mean"}, {Name: "peak", Peak: true}, {Name: "rare"}},
			Read: func(values []float64) {
				at := seconds()
				values[0], values[1], values[2], values[3] = 5*at, math.Mod(at, 60), math.Mod(at, 60), math.NaN()
				if math.Mod(at, 120) == 7 {
					values[3] = 1
				}
			}}})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { h.Run(ctx); close(done) }()
		time.Sleep(25*time.Hour + time.Second/2)
		stop()
		<-done

		report := h.Since(0)
		each, minutes := report.Seconds, report.Minutes
		row := func(i int) (row []float32) {
			for _, column := range minutes.Values {
				row = append(row, column[i])
			}
			return row
		}
		if len(each.Times) != SecondsMax || len(minutes.Times) != MinutesMax {
			t.Fatalf("%d seconds and %d minutes", len(each.Times), len(minutes.Times))
		}
		if !slices.IsSorted(each.Times) || each.Times[SecondsMax-1] != start+25*3600 {
			t.Errorf("the last second is %d, want %d", each.Times[SecondsMax-1], start+25*3600)
		}
		last := row(MinutesMax - 1)
		if want := "[5 29.5 59 NaN]"; fmt.Sprint(last) != want {
			t.Errorf("the last minute is %v, want %s", last, want)
		}
		if before := row(MinutesMax - 2); before[3] != 1 {
			t.Errorf("the minute before it is %v, and has a rare value", before)
		}
		later, err := json.Marshal(h.Since(start + 25*3600 - 3))
		at := start + 25*3600
		if want := fmt.Sprintf(`"seconds":{"times":[%d,%d,%d],"values":[[5,5,5],[58,59,0],[58,59,0],[null,null,null]]},`+
			`"minutes":{"times":[],"values":[[],[],[],[]]}}`, at-2, at-1, at); err != nil || !strings.HasSuffix(string(later), want) {
			t.Errorf("later: %s (%v), want %s", later, err, want)
		}
	})
}

func TestTooManySeries(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	NewHistory([]SeriesGroup{{Series: make([]Series, SeriesMax+1)}})
}

func TestLatencies(t *testing.T) {
	var l Latencies
	group := l.Group("search", "searches")
	read := func() []float64 {
		values := make([]float64, len(group.Series))
		group.Read(values)
		return values
	}
	if got := fmt.Sprint(read()); got != "[0 NaN NaN]" {
		t.Errorf("without any: %s", got)
	}
	for i := range 1000 {
		l.Note(time.Duration(i) * 10 * time.Microsecond) // up to 10 ms
	}
	l.Note(-time.Second)
	l.Note(time.Hour)
	got := read()
	if got[0] != 1002 || got[1] < 5 || got[1] > 5*1.13 || got[2] < 9.9 || got[2] > 9.9*1.13 {
		t.Errorf("1000 up to 10 ms: %v", got)
	}
	l.Note(time.Millisecond)
	if got := read(); got[0] != 1003 || got[1] < 1 || got[1] > 1.13 || got[2] != got[1] {
		t.Errorf("then one of 1 ms: %v", got)
	}
}

// TestBuckets checks that each duration is in the bucket whose ends are around it.
func TestBuckets(t *testing.T) {
	for micros := 0; micros < 1<<28; micros += 1 + micros/97 {
		b := bucketOf(time.Duration(micros) * time.Microsecond)
		begin := 0.0
		if b > 0 {
			begin = endOf(b - 1)
		}
		if ms := float64(micros) / 1000; ms < begin || ms >= endOf(b) {
			t.Fatalf("%d µs are in bucket %d, from %v to %v ms", micros, b, begin, endOf(b))
		}
	}
}

func BenchmarkNote(b *testing.B) {
	var l Latencies
	b.RunParallel(func(pb *testing.PB) {
		for d := time.Duration(0); pb.Next(); d += time.Microsecond {
			l.Note(d)
		}
	})
}
