package reshard

import "testing"

// TestDamagedPosition checks that a position which no Source has returned is an error.
func TestDamagedPosition(t *testing.T) {
	for _, from := range []string{"r", "r123", "x", "p\x07"} {
		if _, _, err := new(Source).Rows([]byte(from)); err == nil {
			t.Errorf("position %q was accepted", from)
		}
	}
}
