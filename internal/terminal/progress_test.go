package terminal

import (
	"bytes"
	"strings"
	"testing"
)

func TestProgressBar(t *testing.T) {
	f := func(share float64, full int, percent string) {
		t.Helper()
		bar := Bar(share)
		if strings.Count(bar, "=") != full || !strings.HasSuffix(bar, percent) {
			t.Errorf("Bar(%v) = %q", share, bar)
		}
	}
	f(-1, 0, "  0%")
	f(0.5, progressCells/2, " 50%")
	f(2, progressCells, "100%")
	var b bytes.Buffer
	p := NewProgress(&b)
	p.Show("x")
	p.Clear()
	if b.Len() != 0 {
		t.Errorf("%q was written where no terminal is", b.String())
	}
}
