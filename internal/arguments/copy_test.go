package arguments

import "testing"

// A nil list often selects everything, and an empty one nothing.
func TestCopiesKeepNilAndEmptyApart(t *testing.T) {
	if got := Clone([][]int{nil, {}}); got[0] != nil || got[1] == nil {
		t.Errorf("got %#v", got)
	}
}
