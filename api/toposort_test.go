package api

import (
	"fmt"
	"testing"
)

func TestSortPutsParentsFirstOrFindsCycle(t *testing.T) {
	f := func(want string, parents ...[]int) {
		t.Helper()
		if got := fmt.Sprint(sortTopologically(parents)); got != want {
			t.Errorf("parents %v: got %s, want %s", parents, got, want)
		}
	}
	f("[] <nil>")
	f("[0 1 2] <nil>", nil, []int{0}, []int{0, 1})
	f("[2 1 0 3] <nil>", []int{1, 2}, []int{2}, nil, nil)
	f("[] &{0 0}", []int{0})
	f("[] &{2 1}", []int{1}, []int{2}, []int{1})
}
