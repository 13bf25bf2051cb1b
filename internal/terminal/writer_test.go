package terminal

import (
	"io"
	"strings"
	"testing"
)

func TestWriter(t *testing.T) {
	f := func(want string, writes ...string) {
		t.Helper()
		var got strings.Builder
		w := NewWriter(&got)
		for _, text := range writes {
			if n, err := io.WriteString(w, text); n != len(text) || err != nil {
				t.Errorf("wrote %d bytes of %q: %v", n, text, err)
			}
		}
		if got.String() != want {
			t.Errorf("%q: got %q, want %q", writes, &got, want)
		}
	}
	f("a\tü\n", "a\tü\n")
	f(`\u001b[2J\u0007\u007f\u009b`, "\x1b[2J\a\x7f\u009b")
	f("{ \n}", "{\r\n}")
	f("\ufffd2J", "\x9b2J")
	f("€", "\xe2", "\x82", "\xac")
	f(`\u009b`, "\xc2", "\x9b")
}
