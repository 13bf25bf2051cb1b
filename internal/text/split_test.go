package text

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func passages(s string, fits func(string) bool) (all []string) {
	start := 0
	for _, end := range Split(s, fits) {
		all, start = append(all, s[start:end]), end
	}
	return all
}

func TestSplit(t *testing.T) {
	f := func(characters int, want ...string) {
		t.Helper()
		fits := func(s string) bool { return utf8.RuneCountInString(s) <= characters }
		if got := passages(strings.Join(want, ""), fits); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	f(10)
	f(10, "It fits. A")
	f(20, "A paragraph\n\n", "A line\nmore. Words")
	f(20, "One whole line\n", "Yes. And more words")
	f(20, "A sentence ends. ", "So do, too, others")
	f(20, "No. A sentence that ", "is too long") // an early end would waste most of a passage
	f(6, "今天下雨。", "明天也下雨吗")
	f(4, "abcd", "efgh", "i")
	f(0, "ä", "b")
	f(1<<20, strings.Repeat("a", PassageBytesMax), "a")
}

// FuzzSplit checks that passages cover the text, fit, and do not divide characters.
func FuzzSplit(f *testing.F) {
	f.Add("One. Two\n\nthree 四五。six", uint8(7))
	f.Add(strings.Repeat("ä\xff", 900), uint8(255))
	f.Fuzz(func(t *testing.T, s string, most uint8) {
		all := passages(s, func(p string) bool { return len(p) <= int(most) })
		if strings.Join(all, "") != s {
			t.Fatalf("%q are not the text", all)
		}
		for _, p := range all {
			if p == "" || len(p) > int(most) && utf8.RuneCountInString(p) > 1 || utf8.ValidString(s) && !utf8.ValidString(p) {
				t.Fatalf("passage %q", p)
			}
		}
	})
}
