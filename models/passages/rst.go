package passages

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vectord/vectord/internal/text"
)

// rstHeadings returns the titles of the sections in reStructuredText. A title follows an empty
// line, is underlined, and may be overlined too. Each new style of lines is one level deeper.
func rstHeadings(s string) (headings []heading) {
	type style struct {
		mark      byte
		overlined bool
	}
	var styles []style
	var block []string // the latest lines after an empty one or a title
	start, offset := 0, 0
	for line := range strings.Lines(s) {
		offset += len(line)
		line = strings.TrimRightFunc(line, unicode.IsSpace)
		overlined := len(block) == 2 && block[0] == line
		if isAdornment(line) && (len(block) == 1 || overlined) {
			title := block[len(block)-1]
			if text.HasWord(title) && (overlined || title[0] != ' ') && len(line) >= min(utf8.RuneCountInString(title), adornmentMin) {
				if !slices.Contains(styles, style{line[0], overlined}) {
					styles = append(styles, style{line[0], overlined})
				}
				headings = append(headings, heading{start, offset, 1 + slices.Index(styles, style{line[0], overlined}), title})
				line = ""
			}
		}
		if line == "" {
			block, start = block[:0], offset
		} else if len(block) <= 2 {
			block = append(block, line)
		}
	}
	return headings
}

// adornmentMin is the length from which a line counts even below a longer title.
const adornmentMin = 4

// isAdornment reports whether a line repeats one of the recommended characters.
func isAdornment(line string) bool {
	return line != "" && strings.Contains("=-`:.'\"~^_*+#", line[:1]) && strings.Trim(line, line[:1]) == ""
}
