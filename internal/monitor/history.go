// Package monitor tells operators how a node has been doing.
//
// A History keeps measurements in memory: each second for ten minutes, and each minute for a day. A
// SlowLog keeps the slowest searches of the last hour. Summarize describes the present state, and
// says what somebody should look at.
package monitor

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"sync"
	"time"

	"github.com/vectord/vectord/internal/service"
)

const (
	// SeriesMax is how many series a History may have. With so many, it takes about a megabyte.
	SeriesMax = 64
	// SecondsMax is how many measurements of single seconds are kept.
	SecondsMax = 10 * 60
	// MinutesMax is how many measurements of single minutes are kept.
	MinutesMax = 24 * 60
)

// Unit is the unit of a series.
type Unit string

// The units.
const (
	PerSecond Unit = "per_second"
	Millis    Unit = "ms"
	Bytes     Unit = "bytes"
	Share     Unit = "share" // from 0 to 1
	Count     Unit = "count"
)

// Series describes one series of measurements.
type Series struct {
	Name  string `json:"name"`
	Unit  Unit   `json:"unit"`
	About string `json:"about"` // a sentence for users
	// Total says that the measured value is a total that only grows. The series then has its growth
	// per second.
	Total bool `json:"-"`
	// Peak says that a minute has the largest value of its seconds. Otherwise it has their mean.
	Peak bool `json:"-"`
}

// SeriesGroup is a number of series that are measured together.
type SeriesGroup struct {
	Series []Series
	// Read sets the value of each series. NaN means that there is nothing to measure. Read is called
	// every second, so it must be fast.
	Read func(values []float64)
}

// History keeps the measurements of some groups. Any goroutine may call its methods, but only one
// may call Run.
type History struct {
	groups []SeriesGroup
	series []Series

	mu      sync.Mutex // guards the fields below
	now     []float64  // the latest measurement
	at      time.Time  // of the latest measurement
	seconds columns
	minutes columns
	minute  minute
}

// NewHistory returns an empty History. It panics if there are too many series, because their number
// does not depend on what the program does.
func NewHistory(groups []SeriesGroup) *History {
	h := &History{groups: groups, seconds: columns{most: SecondsMax}, minutes: columns{most: MinutesMax}}
	for _, g := range groups {
		h.series = append(h.series, g.Series...)
	}
	if len(h.series) > SeriesMax {
		panic(fmt.Sprintf("%d series, at most %d are kept", len(h.series), SeriesMax))
	}
	return h
}

// Run measures every second until ctx ends.
func (h *History) Run(ctx context.Context) {
	h.measure(time.Now())
	for now := range service.Ticks(ctx, time.Second) {
		h.measure(now)
	}
}

func (h *History) measure(now time.Time) {
	values := make([]float64, len(h.series))
	rest := values
	for _, g := range h.groups {
		g.Read(rest[:len(g.Series)])
		rest = rest[len(g.Series):]
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.now
	h.now = values
	first, passed := h.at.IsZero(), now.Sub(h.at).Seconds()
	h.at = now
	if first { // totals have not grown yet
		return
	}
	row := make([]float32, len(values))
	for i, s := range h.series {
		row[i] = float32(values[i])
		if s.Total {
			row[i] = float32(max(values[i]-before[i], 0) / passed)
		}
	}
	h.seconds.add(now.Unix(), row)
	if at := now.Unix() / 60 * 60; at != h.minute.at {
		if h.minute.at != 0 {
			h.minutes.add(h.minute.at, h.minute.row(h.series))
		}
		h.minute = minute{at: at, sums: make([]float64, len(values)), counts: make([]int, len(values))}
	}
	h.minute.add(h.series, row)
}

// minute collects the measurements of a minute.
type minute struct {
	at     int64     // Unix time in seconds at which it begins; 0: there was none yet
	sums   []float64 // with Series.Peak the largest value
	counts []int     // of the values that are not NaN
}

func (m *minute) add(series []Series, row []float32) {
	for i, v := range row {
		v := float64(v)
		switch {
		case math.IsNaN(v):
			continue
		case !series[i].Peak:
			m.sums[i] += v
		case m.counts[i] == 0 || v > m.sums[i]:
			m.sums[i] = v
		}
		m.counts[i]++
	}
}

func (m *minute) row(series []Series) []float32 {
	row := make([]float32, len(series))
	for i := range row {
		switch {
		case m.counts[i] == 0:
			row[i] = float32(math.NaN())
		case series[i].Peak:
			row[i] = float32(m.sums[i])
		default:
			row[i] = float32(m.sums[i] / float64(m.counts[i]))
		}
	}
	return row
}

// columns keeps the latest rows as a ring.
type columns struct {
	most  int
	times []int64 // Unix times in seconds
	rows  [][]float32
	next  int // place of the oldest row, once there are as many as the ring may have
}

func (c *columns) add(at int64, row []float32) {
	if len(c.times) < c.most {
		c.times, c.rows = append(c.times, at), append(c.rows, row)
		return
	}
	c.times[c.next], c.rows[c.next] = at, row
	c.next = (c.next + 1) % c.most
}

// since returns the rows that are later than the given time as columns, the oldest first.
func (c *columns) since(at int64, series int) Columns {
	out := Columns{Times: []int64{}, Values: make([]Values, series)}
	for i := range c.times {
		place := (c.next + i) % len(c.times)
		if c.times[place] <= at {
			continue
		}
		out.Times = append(out.Times, c.times[place])
		for s, v := range c.rows[place] {
			out.Values[s] = append(out.Values[s], v)
		}
	}
	return out
}

// Report has measurements. Its JSON is the response to GET /history.
type Report struct {
	Series  []Series `json:"series"`
	Seconds Columns  `json:"seconds"`
	Minutes Columns  `json:"minutes"`
}

// Columns have the value of Report.Series[s] at Times[i] in Values[s][i].
type Columns struct {
	Times  []int64  `json:"times"` // Unix times in seconds, ascending
	Values []Values `json:"values"`
}

// Values are the values of a series. NaN means that there was nothing to measure, and is null in
// JSON.
type Values []float32

// MarshalJSON implements json.Marshaler. It writes at most three decimals.
func (v Values) MarshalJSON() ([]byte, error) {
	out := []byte{'['}
	for i, x := range v {
		if i > 0 {
			out = append(out, ',')
		}
		if x := float64(x); math.IsNaN(x) || math.IsInf(x, 0) {
			out = append(out, "null"...)
		} else {
			out = strconv.AppendFloat(out, math.Round(x*1000)/1000, 'f', -1, 32)
		}
	}
	return append(out, ']'), nil
}

// Since returns the measurements that are later than a Unix time in seconds.
func (h *History) Since(at int64) Report {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Report{h.series, h.seconds.since(at, len(h.series)), h.minutes.since(at, len(h.series))}
}
