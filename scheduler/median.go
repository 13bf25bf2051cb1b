package scheduler

import "slices"

// medianWindow is the number of values over which the median is computed.
const medianWindow = 101

// movingMedian has the median of the latest values. The zero value is ready to use.
type movingMedian struct {
	value float64 // the median; 0 if there are no values

	last  []int64
	at    int // index of the oldest value, once all are kept
	since int // values added since the median was computed
}

// add adds a value.
func (m *movingMedian) add(x int64) {
	if len(m.last) < medianWindow {
		m.last = append(m.last, x)
	} else {
		m.last[m.at] = x
		m.at = (m.at + 1) % medianWindow
	}
	if m.since++; m.since >= len(m.last)/8+1 {
		m.since = 0
		sorted := append(make([]int64, 0, medianWindow), m.last...) // stays on the stack
		slices.Sort(sorted)
		m.value = float64(sorted[len(sorted)/2])
	}
}
