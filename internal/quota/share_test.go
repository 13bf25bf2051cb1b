package quota

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestShares(t *testing.T) {
	l := New(16, "things")
	f := func(p Principal, n int, want string) {
		t.Helper()
		if err := l.Take(p, n); (err == nil) != (want == "") ||
			err != nil && (api.KindOf(err) != api.KindOverloaded || !strings.Contains(err.Error(), want)) {
			t.Errorf("principal %d takes %d: %v, want %q", p, n, err, want)
		}
	}
	f(1, 12, "")
	f(1, 1, "more than 12 things with this key")
	f(2, 3, "beside those of others")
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

func TestLoudPrincipalsLeaveRoom(t *testing.T) {
	l := New(1024, "things")
	for loud := Principal(1); loud <= 3; loud++ {
		for l.Take(loud, 1) == nil {
		}
	}
	if err := l.Take(4, 1); err != nil {
		t.Errorf("after %v: %v", l.of, err)
	}
}

// TestClientsWaitByThemselves checks that a single client cannot use all places for waiting
// requests.
func TestClientsWaitByThemselves(t *testing.T) {
	w := NewWaiters(8)
	f := func(client uint64, want string) {
		t.Helper()
		if err := w.Add(client); (err == nil) != (want == "") ||
			err != nil && (api.KindOf(err) != api.KindOverloaded || !strings.Contains(err.Error(), want)) {
			t.Errorf("client %d: %v, want %q", client, err, want)
		}
	}
	for range 4 {
		f(1, "")
	}
	f(1, "more than 4 requests with this key")
	f(2, "")
	f(3, "")
	f(3, "beside those of others")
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
	for _, p := range []Principal{Owner, 1} {
		m, held := NewMemory(256_000), 0
		for m.Grow(p, held, 10) == nil { // one large request
			held += 10
		}
		if held > m.Bytes() {
			t.Errorf("principal %d: a large request got %d bytes", p, held)
		}
		small := 0
		for m.Grow(p, 0, 1000) == nil {
			small++
		}
		if small != 16 {
			t.Errorf("principal %d: %d small requests fit, want 16", p, small)
		}
	}
}
