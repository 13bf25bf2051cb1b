package importer

import (
	"testing"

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
