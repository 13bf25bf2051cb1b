package transfer

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
)

// An export must wait for the writes that were pending at its start, and for no later ones.
func TestExportAwaitsPendingWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, later := api.PendingWrite{OperationID: 1}, api.PendingWrite{OperationID: 2}, api.PendingWrite{OperationID: 3}
		pending := [][]api.PendingWrite{{first, second}, {second, later}, {later}, nil}
		reads := 0
		info, err := AfterPendingWrites(t.Context(), io.Discard, func() (api.CollectionInfo, error) {
			reads++
			return api.CollectionInfo{Points: reads, PendingWrites: pending[reads-1]}, nil
		})
		if info.Points != 3 || err != nil {
			t.Errorf("the export begins after read %d, expected 3: %v", info.Points, err)
		}
	})
}
