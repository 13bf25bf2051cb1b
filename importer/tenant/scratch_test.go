package tenant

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

func TestAwaitModel(t *testing.T) {
	// Each number of embedded points lasts for two thirds of BlockedWaitMax. Then the change ends.
	f := func(want, problem string, embedded ...int) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := awaitModel(t.Context(), io.Discard, "text", func() (info api.CollectionInfo, _ error) {
				if i := int(time.Since(begin) / (transfer.BlockedWaitMax * 2 / 3)); i < len(embedded) {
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

func TestAwaitModelPassesTheProblemOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const problem = "the new model refuses the text of point 7"
		err := awaitModel(t.Context(), io.Discard, "text", func() (api.CollectionInfo, error) {
			return api.CollectionInfo{Problem: problem, ModelChange: &api.ModelChangeProgress{WithoutText: 1}}, nil
		})
		if !strings.Contains(fmt.Sprint(err), problem) {
			t.Errorf("got %v, want an error with %q", err, problem)
		}
	})
}
