package outbox

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// TestTooManyBytes checks that messages are refused if the waiting ones would have too many bytes.
func TestTooManyBytes(t *testing.T) {
	x := Outbox{bytes: bytesMax - 1}
	for size, refused := range []bool{false, false, true} {
		err := x.Admit([]logentry.OutboxMessage{{Writes: make([]byte, size)}})
		if refused != (api.KindOf(err) == api.KindOverloaded) {
			t.Errorf("%d more bytes: %v", size, err)
		}
	}
}
