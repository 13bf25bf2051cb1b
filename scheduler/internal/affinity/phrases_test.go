package affinity

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestPhrases(t *testing.T) {
	f := func(text string, want ...string) {
		t.Helper()
		if got := Phrases([]string{text})[0][1:]; strings.Join(got, "|") != strings.Join(want, "|") {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	f("Bookkeeper: invoices, taxes and expenses.", "Bookkeeper", "invoices", "taxes", "expenses")
	f("Fix main.go and Node.js. Review!", "Fix main.go", "Node.js", "Review")
	f("Fix programs.")
	f("Paint walls (e.g. kitchens, baths, etc.)", "Paint walls", "kitchens", "baths")
	f("翻译，写作", "翻译", "写作")
	f("照料草坪和树木。", "照料草坪", "树木")
	f("Rohre und Duschen", "Rohre", "Duschen")
	f("Translate letters,\u200b, ...")
}

// TestLongListsKeepAllPhrases checks that no kind of work is lost, however many there are.
func TestLongListsKeepAllPhrases(t *testing.T) {
	testutil.Long(t)
	f := func(lengths ...int) {
		t.Helper()
		var texts []string
		total := 0
		for i, n := range lengths {
			var work []string
			for j := range n {
				work = append(work, fmt.Sprintf("w%d-%d", i, j))
			}
			texts, total = append(texts, strings.Join(work, ", ")), total+n
		}
		got := 0
		for i, parts := range Phrases(texts) {
			got += len(parts) - 1
			if strings.Join(parts[1:], ", ") != texts[i] {
				t.Errorf("lists of %v: the phrases of list %d are %q", lengths, i, parts[1:])
			}
		}
		if want := min(total, phrasesMax); got != want {
			t.Errorf("lists of %v have %d phrases, want %d", lengths, got, want)
		}
	}
	f(13)
	f(12, 2, 2, 2, 2)
	f(phrasesMax + 1)
	f(1000, 3, 70)
}

// TestBlend checks the mean of the directions of an element, its text and the agent.
func TestBlend(t *testing.T) {
	x, y, z, none := []float32{2, 0, 0}, []float32{0, 3, 0}, []float32{0, 0, 0.1}, []float32{0, 0, 0}
	f := func(texts [][]string, vectors [][]float32, want ...[]float32) {
		t.Helper()
		got := Blend(texts, vectors, nil)
		if len(got) != len(want) {
			t.Fatalf("got %v, want %v", got, want)
		}
		for i := range got {
			for j := range got[i] {
				if math.Abs(float64(got[i][j]-want[i][j])) > 1e-6 {
					t.Errorf("vector %d is %v, want %v", i, got[i], want[i])
					break
				}
			}
		}
	}
	const half = math.Sqrt2 / 2 // component of a direction between two axes
	f(nil, nil)
	f([][]string{{"x"}}, [][]float32{x}, []float32{3, 0, 0})
	f([][]string{{"x"}}, [][]float32{none}, none)
	f([][]string{{"x"}, {"y"}}, [][]float32{x, y}, []float32{2 + half, half, 0}, []float32{half, 2 + half, 0})
	// The phrases y and z of the text x count as much as x.
	long, short := float32(math.Sqrt(2.0/3)), float32(math.Sqrt(1.0/6)) // the text's direction is (long, short, short)
	f([][]string{{"x", "y", "z"}}, [][]float32{x, y, z}, []float32{1 + 2*long, 2 * short, 2 * short},
		[]float32{2 * long, 1 + 2*short, 2 * short}, []float32{2 * long, 2 * short, 1 + 2*short})
}

// TestBlendAndVagueRequests checks that agents are equally near to vague requests.
func TestBlendAndVagueRequests(t *testing.T) {
	vague := [][]float32{{1, 0, 0}, {4, 0, 0}}
	f := func(v []float32, want float64) {
		t.Helper()
		blended, ok := Normalize(Blend([][]string{{"x"}}, [][]float32{v}, vague)[0])
		if !ok || math.Abs(float64(blended[0])-want) > 0.03 {
			t.Errorf("the agent of %v has the direction %v, want %.2f for its first component", v, blended, want)
		}
	}
	f([]float32{0, 1, 0}, 0.24)
	f([]float32{1, 1, 0}, 0.24)
	f([]float32{-1, 0, 2}, 0.24)
	f([]float32{3, 0, 0}, 1) // an agent for vague requests only
}
