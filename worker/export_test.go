package worker

import "time"

// Impatient makes w abandon functions at once, and tolerate only so many of them.
func (w *Worker) Impatient(abandonedMax int64) {
	w.interruptGrace, w.abandonedMax = time.Millisecond, abandonedMax
}

// SetPatience changes how long the replays of w wait for unreached steps.
func (w *Worker) SetPatience(order, park time.Duration) {
	w.orderPatience, w.parkPatience = order, park
}
