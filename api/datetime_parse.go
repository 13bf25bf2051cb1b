package api

import (
	"strings"
	"time"
)

// parseDatetime returns a time in microseconds since the Unix epoch. ParseDatetime lists the
// forms. For any other text, ok is false.
func parseDatetime[T string | []byte](s T, zone *time.Location) (micros int64, ok bool) {
	c := dateCursor[T]{text: s}
	year := c.number(4, 4, 9999)
	c.expect("-")
	month := c.number(1, 2, 12)
	c.expect("-")
	day := c.number(1, 2, 31)
	if c.bad || month < 1 || day < 1 || day > daysIn(month, year) {
		return 0, false
	}
	var hour, minute, second, fraction, offset int
	if c.at < len(s) {
		c.expect("Tt ")
		hour = c.number(1, 2, 23)
		c.expect(":")
		minute = c.number(1, 2, 59)
		if c.take(":") {
			second = c.number(1, 2, 60)
			if c.take(".,") {
				fraction = c.fraction()
			}
		}
		if c.at < len(s) {
			zone, offset = time.UTC, c.zone()
		}
	}
	if c.bad || c.at < len(s) {
		return 0, false
	}
	seconds := time.Date(year, time.Month(month), day, hour, minute, second, 0, zone).Unix() - int64(offset)
	return seconds*1_000_000 + int64(fraction), true
}

// dateCursor reads a text from left to right. When it finds an unexpected character, it sets the
// field bad. From then on, its results are meaningless.
type dateCursor[T string | []byte] struct {
	text T
	at   int
	bad  bool
}

// take skips the next character if oneOf contains it.
func (c *dateCursor[T]) take(oneOf string) bool {
	if c.at == len(c.text) || strings.IndexByte(oneOf, c.text[c.at]) < 0 {
		return false
	}
	c.at++
	return true
}

// expect does the same as take, but sets c.bad if the next character is not in oneOf.
func (c *dateCursor[T]) expect(oneOf string) { c.bad = !c.take(oneOf) || c.bad }

// digit reads the next character if it is a decimal digit.
func (c *dateCursor[T]) digit() (value int, ok bool) {
	if c.at == len(c.text) || c.text[c.at] < '0' || c.text[c.at] > '9' {
		return 0, false
	}
	c.at++
	return int(c.text[c.at-1] - '0'), true
}

// blanks skips blanks.
func (c *dateCursor[T]) blanks() {
	for c.take(" ") {
	}
}

// number skips blanks and reads a decimal number of up to maxDigits digits. It sets c.bad if there
// are fewer than minDigits, or if the value exceeds limit.
func (c *dateCursor[T]) number(minDigits, maxDigits, limit int) (value int) {
	c.blanks()
	digits := 0
	for ; digits < maxDigits; digits++ {
		d, ok := c.digit()
		if !ok {
			break
		}
		value = value*10 + d
	}
	c.bad = c.bad || digits < minDigits || value > limit
	return value
}

// fraction reads the digits of a fraction as microseconds.
func (c *dateCursor[T]) fraction() (micros int) {
	start := c.at
	for unit := 100_000; ; unit /= 10 {
		d, ok := c.digit()
		if !ok {
			break
		}
		micros += d * unit
	}
	c.bad = c.bad || c.at == start
	return micros
}

// zone reads a time zone.
func (c *dateCursor[T]) zone() (secondsEast int) {
	c.blanks()
	if c.take("Zz") || c.word("UTC") || c.word("utc") || c.word("GMT") {
		return 0
	}
	sign := 1
	if c.take("-") || c.word("−") { // the minus sign that ISO 8601 prefers
		sign = -1
	} else {
		c.expect("+")
	}
	hours, minutes := c.number(2, 2, 23), 0
	if c.take(":") || c.at < len(c.text) && c.text[c.at] != ' ' {
		minutes = c.number(2, 2, 59)
	}
	// The output of Go's Time.String continues with the name of the zone, and perhaps with " m=" and
	// the monotonic clock.
	if c.take(" ") {
		name, _, _ := strings.Cut(string(c.text[c.at:]), " m=")
		c.bad = c.bad || name == "" || strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+-") != ""
		c.at = len(c.text)
	}
	return sign * (hours*3600 + minutes*60)
}

// word skips the text w if it comes next.
func (c *dateCursor[T]) word(w string) bool {
	if len(c.text)-c.at < len(w) || string(c.text[c.at:c.at+len(w)]) != w {
		return false
	}
	c.at += len(w)
	return true
}

func daysIn(month, year int) int {
	switch month {
	case 2:
		if year%4 == 0 && (year%100 != 0 || year%400 == 0) {
			return 29
		}
		return 28
	case 4, 6, 9, 11:
		return 30
	}
	return 31
}
