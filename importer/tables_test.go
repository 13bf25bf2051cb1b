package importer

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/internal/transfer"
)

func TestParseDistance(t *testing.T) {
	f := func(s string, want api.Distance) {
		t.Helper()
		if got, err := ParseDistance(s); got != want || (err == nil) != want.Valid() {
			t.Errorf("ParseDistance(%q) = %v, %v", s, got, err)
		}
	}
	f("cosine", api.Cosine)
	f("Euclid", api.Euclid)
	f("DOT", api.Dot)
	f("manhattan", api.Manhattan)
	f("", 0)
	f("l2", 0)
}

func TestAwaitGreen(t *testing.T) {
	// Each status lasts for two thirds of transfer.BlockedWaitMax.
	f := func(want string, statuses ...api.CollectionStatus) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := awaitGreen(t.Context(), io.Discard, func() (info api.CollectionInfo, _ error) {
				info.Status = statuses[time.Since(begin)/(transfer.BlockedWaitMax*2/3)]
				if info.Status == api.StatusRed {
					info.Problem = "the disk is full"
				}
				return info, nil
			})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v: got %v, want %s", statuses, err, want)
			}
		})
	}
	f("<nil>", "yellow", "yellow", "grey", "yellow", "red", "green")
	f("--memory-limit", "yellow", "grey", "grey", "green")
	f("the disk is full", "grey", "red", "green")
}
