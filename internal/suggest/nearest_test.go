package suggest

import (
	"fmt"
	"strings"
	"testing"
)

func TestOnlySimilarNamesAreSuggested(t *testing.T) {
	f := func(unknown, want string) {
		t.Helper()
		if got := Nearest(unknown, []string{"data-dir", "limit", "limits"}); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", unknown, got, want)
		}
	}
	f("data_dir", ", did you mean data-dir?")
	f("limt", ", did you mean limit?")
	f("limitss", ", did you mean limits?")
	f("offset", "")
	f("", "")
}

func TestListIsShortAndBeginsWithTheNearest(t *testing.T) {
	names := []string{"notes", "handbook"}
	if got, want := List("HANDBUK", names), "handbook, notes"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	for i := range 5000 {
		names = append(names, fmt.Sprint("file-", i))
	}
	got := List("handbuk", names)
	if !strings.HasPrefix(got, "handbook, ") || !strings.HasSuffix(got, " and 4992 more") {
		t.Errorf("got %q, want handbook first and 4992 more", got)
	}
}
