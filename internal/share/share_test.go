package share

import (
	"strings"
	"testing"

	"github.com/vectord/vectord"
)

func TestShares(t *testing.T) {
	l := New(16, "things")
	f := func(h Holder, n int, want string) {
		t.Helper()
		if err := l.Take(h, n); (err == nil) != (want == "") ||
			err != nil && (vectord.KindOf(err) != vectord.KindOverloaded || !strings.Contains(err.Error(), want)) {
			t.Errorf("holder %d takes %d: %v, want %q", h, n, err, want)
		}
	}
	f(1, 12, "")
	f(1, 1, "more than 12 things with this key")
	f(2, 3, "more than 14 things with keys that may not manage")
	f(2, 2, "")
	f(Owner, 16, "")
	l.Return(1, 12)
	f(2, 10, "")
	l.Return(2, 12)
	l.Return(Owner, 16)
	if l.all != 0 || len(l.of) != 0 {
		t.Errorf("%d are left: %v", l.all, l.of)
	}
}

// TestClientsWaitByThemselves checks that a single client cannot use all places for waiting
// requests.
func TestClientsWaitByThemselves(t *testing.T) {
	w := NewWaiters(8)
	f := func(client uint64, want string) {
		t.Helper()
		if err := w.Add(client); (err == nil) != (want == "") ||
			err != nil && (vectord.KindOf(err) != vectord.KindOverloaded || !strings.Contains(err.Error(), want)) {
			t.Errorf("client %d: %v, want %q", client, err, want)
		}
	}
	for range 4 {
		f(1, "")
	}
	f(1, "more than 4 requests with this key")
	f(2, "")
	f(3, "")
	f(3, "more than 6 requests wait")
	w.Remove(1)
	f(3, "")
	for _, client := range []uint64{1, 1, 1, 2, 3, 3} {
		w.Remove(client)
	}
	if w.all != 0 || len(w.of) != 0 {
		t.Errorf("%d are left: %v", w.all, w.of)
	}
}

func TestSmallRequestsHaveHeadroom(t *testing.T) {
	for _, h := range []Holder{Owner, 1} {
		m, held := NewMemory(256_000), 0
		for m.Grow(h, held, 10) == nil { // one large request
			held += 10
		}
		if held > m.Bytes() {
			t.Errorf("holder %d: a large request got %d bytes", h, held)
		}
		small := 0
		for m.Grow(h, 0, 1000) == nil {
			small++
		}
		if small != 16 {
			t.Errorf("holder %d: %d small requests fit, want 16", h, small)
		}
	}
}
