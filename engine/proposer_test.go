package engine

import (
	"math"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// callCounter is a prometheus.Counter that only counts the calls of Inc.
type callCounter struct {
	prometheus.Counter
	calls int
}

func (c *callCounter) Inc() { c.calls++ }

// On a full disk, only the commands that are refused because of the disk count as such.
func TestRefusalCountsForItsOwnReason(t *testing.T) {
	f := func(version byte, wantKind api.Kind, wantCounted int) {
		t.Helper()
		refusedForDisk := &callCounter{}
		full := &budget{}
		full.o.Disk = func() (uint64, bool) { return 0, true }
		full.o.RefusedForDisk = refusedForDisk
		p := &proposer{version: &versionGate{}, budget: full}

		command := []byte{version, byte(commands.KindCreateCollection)}
		_, err := p.Propose(t.Context(), catalog.MetaGroup, command)

		if api.KindOf(err) != wantKind {
			t.Errorf("version %d: got error %v, want kind %v", version, err, wantKind)
		}
		if refusedForDisk.calls != wantCounted {
			t.Errorf("version %d: counted %d refusals for the disk, want %d", version, refusedForDisk.calls, wantCounted)
		}
	}
	f(commands.KindCreateCollection.Version(), api.KindNoSpace, 1)
	f(math.MaxUint8, api.KindUnsupported, 0)
}
