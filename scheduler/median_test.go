package scheduler

import (
	"math/rand/v2"
	"testing"
)

func TestMedianForgetsEarlierValues(t *testing.T) {
	var l movingMedian
	rng := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		l.add(rng.Int64N(100))
	}
	if l.value < 35 || l.value > 65 {
		t.Errorf("the median of numbers from 0 to 99 is %g", l.value)
	}
	for range 2 * medianWindow {
		l.add(7)
	}
	if l.value != 7 {
		t.Errorf("earlier values still count: the median is %g", l.value)
	}
}
