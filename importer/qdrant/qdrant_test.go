package qdrant

import (
	"encoding/json"
	"testing"
)

func TestSameNumber(t *testing.T) {
	f := func(a, b json.Number, same, near bool) {
		t.Helper()
		if sameNumber(a, b) != same || closeNumber(a, b) != near {
			t.Errorf("%s and %s: same %t, close %t", a, b, sameNumber(a, b), closeNumber(a, b))
		}
	}
	f("1", "1", true, true)
	f("9007199254740993", "9007199254740992", false, true)
	f("1", "1.0", true, true)
	f("1e2", "100.0", true, true)
	f("0.1", "0.100001", false, true)
	f("0.1", "0.1001", false, false)
	f("100", "100.0005", false, true)
}
