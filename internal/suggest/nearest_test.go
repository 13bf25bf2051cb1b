package suggest

import "testing"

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
