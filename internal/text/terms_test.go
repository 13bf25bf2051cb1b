package text

import (
	"slices"
	"strings"
	"testing"
)

func TestTerms(t *testing.T) {
	f := func(s, want string) {
		t.Helper()
		if got := strings.Join(slices.Collect(Terms(s)), " "); got != want {
			t.Errorf("%q: got %q, want %q", s, got, want)
		}
	}
	f("The dogs are Barking", "dog bark")
	f("time.perf_counter()", "time.perf_count time perf_count perf counter")
	f("XMLHttpRequest _private", "xmlhttprequest xml http request _privat privat")
	f("FY2018, 3.14", "fy2018 fy 2018 3.14")
	f("9f86d081884c7d659a2f", "9f86d081884c7d659a2f")
	f("People/Hana Brandt.md", "peopl hana brandt.md brandt md")
	f("Собаки собакой ёлку елка", "собак собак елк елк")
	f("σκύλος 서울에서", "σκυλο σκυλος 서울 서울에서")
	f("我喜欢 茶", "我 我喜 喜 喜欢 欢 欢茶 茶")
}

func TestScript(t *testing.T) {
	f := func(s, want string) {
		t.Helper()
		if got := Script(s); got != want {
			t.Errorf("%q: got %s, want %s", s, got, want)
		}
	}
	f("", Latin)
	f("42 µ", Latin)
	f("What does 茶 mean?", Latin)
	f("Tesla 是哪一年出生的？", "Han")
	f("コーヒーが好きです", "Han")
	f("Где мой iPhone?", "Cyrillic")
}

func FuzzTerms(f *testing.F) {
	f.Add("a.b_cD1 é:Ü 我的 Собака \xff")
	f.Fuzz(func(t *testing.T, s string) {
		Script(s)
		if terms := slices.Collect(Terms(s)); len(terms) > 20*len(s) {
			t.Errorf("%d terms", len(terms))
		}
	})
}
