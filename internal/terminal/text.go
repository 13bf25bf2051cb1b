package terminal

import (
	"fmt"
	"strings"
	"time"
	"unicode"
)

// Printable keeps a stranger's text from sending commands to the terminal.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if isControlCode(r) {
			return unicode.ReplacementChar
		}
		return r
	}, strings.TrimRight(text, "\n"))
}

// InOneUnit returns a duration such as "3h", in the largest unit of which it has at least two.
func InOneUnit(d time.Duration) string {
	for _, unit := range []struct {
		length time.Duration
		name   string
	}{{24 * time.Hour, "d"}, {time.Hour, "h"}, {time.Minute, "m"}} {
		if d >= 2*unit.length {
			return fmt.Sprintf("%d%s", d/unit.length, unit.name)
		}
	}
	return fmt.Sprintf("%ds", max(d, 0)/time.Second)
}

// Counted returns a number with a noun, such as "1 file" or "2 files".
func Counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
