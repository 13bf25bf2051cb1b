// Package apilevel decides which version of Qdrant the servers report.
package apilevel

import (
	"regexp"
	"strconv"
)

// Newest is the newest version of Qdrant whose API vectord serves.
const Newest = "1.21.0"

const (
	newestMinor = 21
	// oldestMinor is the oldest version of Qdrant's clients that vectord claims to serve.
	oldestMinor = 17
)

// qdrantClient matches the user agents of Qdrant's clients, and captures the minor version.
var qdrantClient = regexp.MustCompile(`^(?:qdrant-js|(?:python|go|java)-client)/v?1\.(\d+)\.`)

// For returns the version to report to the client with this user agent.
//
// Qdrant's clients warn if their minor version differs from the server's by more than 1. No single
// version suits them all, because the newest clients for Go and Java are two behind that for
// Python. vectord serves the older levels too, so an older client gets the highest level that it
// accepts. Everybody else gets Newest. The level changes nothing but this answer.
func For(userAgent string) string {
	match := qdrantClient.FindStringSubmatch(userAgent)
	if match == nil {
		return Newest
	}
	minor, err := strconv.Atoi(match[1])
	if err != nil || minor < oldestMinor || minor >= newestMinor {
		return Newest
	}
	return "1." + strconv.Itoa(minor+1) + ".0"
}
