// Package median keeps the median of the latest values.
package median

import "slices"

// kept is the number of values over which the median is computed.
const kept = 101

// Latest has the median of the latest values. The zero value is ready to use.
type Latest struct {
	Value float64 // the median; 0 if there are no values

	last  []int64
	at    int // index of the oldest value, once all are kept
	since int // values added since the median was computed
}

// Add adds a value.
func (l *Latest) Add(x int64) {
	if len(l.last) < kept {
		l.last = append(l.last, x)
	} else {
		l.last[l.at] = x
		l.at = (l.at + 1) % kept
	}
	if l.since++; l.since >= len(l.last)/8+1 {
		l.since = 0
		sorted := append(make([]int64, 0, kept), l.last...) // stays on the stack
		slices.Sort(sorted)
		l.Value = float64(sorted[len(sorted)/2])
	}
}
