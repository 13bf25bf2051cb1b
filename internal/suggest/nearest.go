// Package suggest corrects misspelled names in error messages.
package suggest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
)

// Nearest returns ", did you mean NAME?" for an unknown name, where NAME is the most similar known
// name. It returns "" if no known name is similar.
func Nearest(unknown string, names []string) string {
	best, bestDistance := "", 1+len(unknown)/3 // about a third of the name may be wrong
	for _, name := range names {
		if d := levenshtein.ComputeDistance(unknown, name); d < bestDistance || d == bestDistance && best == "" {
			best, bestDistance = name, d
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf(", did you mean %s?", best)
}

// NearestPath is like Nearest, but prefers the shortest path that only has further folders at its
// beginning.
func NearestPath(unknown string, paths []string) string {
	best := ""
	for _, path := range paths {
		if strings.HasSuffix(path, "/"+unknown) && (best == "" || len(path) < len(best)) {
			best = path
		}
	}
	if best == "" {
		return Nearest(unknown, paths)
	}
	return fmt.Sprintf(", did you mean %s?", best)
}

// listedMax is how many names List shows.
const listedMax = 10

// List returns the known names with commas between them, those most similar to the unknown one
// first. If there are many, it only counts the rest.
func List(unknown string, names []string) string {
	distances := make(map[string]int, len(names))
	for _, name := range names {
		distances[name] = levenshtein.ComputeDistance(strings.ToLower(unknown), strings.ToLower(name))
	}
	sorted := slices.SortedFunc(slices.Values(names), func(a, b string) int {
		return cmp.Or(cmp.Compare(distances[a], distances[b]), cmp.Compare(a, b))
	})

	if len(sorted) <= listedMax {
		return strings.Join(sorted, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(sorted[:listedMax], ", "), len(sorted)-listedMax)
}
