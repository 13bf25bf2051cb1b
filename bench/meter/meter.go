// Package meter asks the operating system what a server's process and its files use.
//
// The figures do not depend on the server's own metrics, so they can compare different
// versions. The package needs Linux, and returns errors on other systems.
package meter

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// Usage is what a process has used since its start, and the memory that it has now. The sizes are
// in bytes.
type Usage struct {
	CPU           time.Duration
	Read, Written int64 // from and to the disk; reads from the page cache do not count
	Anonymous     int64 // resident memory that the system cannot drop
	Resident      int64 // with the pages of mapped files
}

// FormatNumber writes at least three significant digits, without an exponent.
func FormatNumber(x float64) string {
	if !(x > 0) {
		return "0"
	}
	text := strconv.FormatFloat(x, 'f', max(0, 2-int(math.Floor(math.Log10(x)))), 64)
	if strings.Contains(text, ".") {
		text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	}
	return text
}

// FormatBytes writes a size with a binary unit.
func FormatBytes(n int64) string {
	x, units := float64(n), []string{"B", "KiB", "MiB", "GiB"}
	for x >= 1024 && len(units) > 1 {
		x, units = x/1024, units[1:]
	}
	return FormatNumber(x) + " " + units[0]
}

// FormatSeconds writes a duration in s, ms or µs.
func FormatSeconds(x float64) string {
	units := []string{"s", "ms", "µs"}
	for x < 1 && len(units) > 1 {
		x, units = x*1000, units[1:]
	}
	return FormatNumber(x) + " " + units[0]
}
