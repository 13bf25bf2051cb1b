// Package suggest corrects misspelled names in error messages.
package suggest

import (
	"fmt"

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
