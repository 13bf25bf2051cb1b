package convert

import (
	"fmt"
	"strconv"
	"strings"
)

// This file counts the items of lists and headings. Files store only the rules for their numbers,
// but people ask for "clause 4".

const (
	listLevelsMax = 10
	labelRunesMax = 60 // each item repeats the text around its number
)

// counter has the numbers of the last item of a list and of the items above it.
type counter struct {
	numbers [listLevelsMax]int
	begun   int // how many levels have a number
}

// next counts an item, and restarts the levels below it. Levels are from 0. A level that the item
// skips begins with it.
func (c *counter) next(level int, start func(level int) int) {
	c.numbers[level]++
	for i := c.begun; i <= level; i++ {
		c.numbers[i] = start(i)
	}
	c.begun = level + 1
}

// numeral writes a number in the format whose first numeral is one: 1, 01, a, A, i or I.
func numeral(n int, one string) string {
	const lettersMax, romanMax = 26 * 30, 3999
	switch {
	case one == "A" || one == "I":
		return strings.ToUpper(numeral(n, strings.ToLower(one)))
	case one == "01":
		return fmt.Sprintf("%02d", n)
	case one == "a" && n > 0 && n <= lettersMax: // y, z, aa, bb
		return strings.Repeat(string(rune('a'+(n-1)%26)), (n+25)/26)
	case one == "i" && n > 0 && n <= romanMax:
		digits := func(digit int, symbols string) string {
			form := [...]string{"", "1", "11", "111", "15", "5", "51", "511", "5111", "1X"}[digit]
			return strings.NewReplacer("1", symbols[:1], "5", symbols[1:2], "X", symbols[2:]).Replace(form)
		}
		return strings.Repeat("m", n/1000) + digits(n/100%10, "cdm") + digits(n/10%10, "xlc") + digits(n%10, "ivx")
	}
	return strconv.Itoa(n)
}

// levelOf returns the nearest valid level.
func levelOf(level int) int { return min(max(level, 0), listLevelsMax-1) }
