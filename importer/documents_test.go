package importer

import (
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/importer/folder"
)

func TestWorkLeft(t *testing.T) {
	files := []folder.File{{Bytes: 100}, {Bytes: 300}}
	w := newWorkLeft(files)
	if got := w.String(); !strings.HasSuffix(got, " 0% 0 of 2 files") {
		t.Errorf("at the start: %s", got)
	}
	w.begin = w.begin.Add(-time.Hour)
	w.finish(files[:1])
	if got := w.String(); !strings.HasSuffix(got, " 25% 1 of 2 files, about 3h left") {
		t.Errorf("after a quarter: %s", got)
	}
}
