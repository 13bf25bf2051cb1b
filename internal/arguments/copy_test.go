package arguments

import (
	"testing"

	"github.com/vectord/vectord/api"
)

// A nil list often selects everything, and an empty one nothing.
func TestCopiesKeepNilAndEmptyApart(t *testing.T) {
	if got := Clone([][]int{nil, {}}); got[0] != nil || got[1] == nil {
		t.Errorf("got %#v", got)
	}
}

func TestDurationsAreWholeSeconds(t *testing.T) {
	m, q := api.Memory{TTL: 1001}, api.MemoryQuery{HalfLife: 2}
	if err := Accept(&m, &q); err != nil || m.TTL != 2000 || q.HalfLife != 1000 {
		t.Errorf("a TTL of %d ms and a half-life of %d ms: %v", m.TTL, q.HalfLife, err)
	}
}
