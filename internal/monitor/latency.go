package monitor

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// Latencies counts how long something took. Its zero value is ready, and any goroutine may call
// Note.
//
// Each power of two microseconds is divided into 8 buckets, so a quantile is at most 12.5 % too
// high.
type Latencies struct {
	buckets [latencyBuckets]atomic.Uint64
}

const (
	latencyBits    = 3 // 2^3 buckets for each power of two
	latencyOctaves = 27
	latencyBuckets = latencyOctaves << latencyBits // up to 2^29 µs, which is 9 minutes
)

// bucketOf returns the bucket of a duration.
func bucketOf(d time.Duration) int {
	micros := uint64(max(d.Microseconds(), 0))
	if micros < 1<<latencyBits {
		return int(micros)
	}
	octave := bits.Len64(micros) - latencyBits
	return min(octave<<latencyBits+int(micros>>(octave-1))&(1<<latencyBits-1), latencyBuckets-1)
}

// endOf returns the upper end of a bucket in milliseconds.
func endOf(bucket int) float64 {
	octave, part := bucket>>latencyBits, bucket&(1<<latencyBits-1)
	if octave == 0 {
		return float64(part+1) / 1000
	}
	return float64((1<<latencyBits+part+1)<<(octave-1)) / 1000
}

// Note counts something that took d.
func (l *Latencies) Note(d time.Duration) { l.buckets[bucketOf(d)].Add(1) }

// Group returns three series: how many there were, the median, and the time in which 99 % were
// done. The names begin with the given singular, and the sentences about them contain the plural.
func (l *Latencies) Group(one, plural string) SeriesGroup {
	var before [latencyBuckets]uint64
	return SeriesGroup{
		Series: []Series{
			{Name: plural, Unit: PerSecond, Total: true, About: "Number of " + plural + "."},
			{Name: one + "_p50_ms", Unit: Millis, About: "Time in which half of the " + plural + " were done."},
			{Name: one + "_p99_ms", Unit: Millis, Peak: true, About: "Time in which 99 % of the " + plural + " were done."}},
		Read: func(values []float64) {
			var latest [latencyBuckets]uint64
			total, all := uint64(0), uint64(0)
			for i := range latest {
				now := l.buckets[i].Load()
				latest[i], before[i] = now-before[i], now
				total += latest[i]
				all += now
			}
			values[0], values[1], values[2] = float64(all), quantile(&latest, total, 0.5), quantile(&latest, total, 0.99)
		}}
}

// quantile returns the time in milliseconds within which the given share is. It returns NaN if the
// buckets are empty.
func quantile(buckets *[latencyBuckets]uint64, total uint64, share float64) float64 {
	if total == 0 {
		return math.NaN()
	}
	rank, seen := uint64(math.Ceil(share*float64(total))), uint64(0)
	for i, n := range buckets {
		if seen += n; seen >= rank {
			return endOf(i)
		}
	}
	return endOf(latencyBuckets - 1)
}
