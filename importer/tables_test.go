package importer

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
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
	// Each status lasts for two thirds of blockedWaitMax.
	f := func(want string, statuses ...api.CollectionStatus) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := awaitGreen(t.Context(), io.Discard, func() (info api.CollectionInfo, _ error) {
				info.Status = statuses[time.Since(begin)/(blockedWaitMax*2/3)]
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

func TestAwaitModel(t *testing.T) {
	// Each number of embedded points lasts for two thirds of blockedWaitMax. Then the change ends.
	f := func(want, problem string, embedded ...int) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := awaitModel(t.Context(), io.Discard, "text", func() (info api.CollectionInfo, _ error) {
				if i := int(time.Since(begin) / (blockedWaitMax * 2 / 3)); i < len(embedded) {
					info.Problem, info.ModelChange = problem, &api.ModelChangeProgress{Embedded: embedded[i]}
				}
				return info, nil
			})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%q, %v: got %v, want %s", problem, embedded, err, want)
			}
		})
	}
	f("<nil>", "", 0, 0, 0)
	f("<nil>", "the old model is missing", 0, 5, 9)
	f("is down", "the endpoint is down", 0, 5, 5)
}
