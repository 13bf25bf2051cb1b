// Package transfer has what imports, exports and copies of a server share.
package transfer

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/vectord/vectord/internal/durable"
)

const (
	// SaveInterval is how often an import saves its progress. A killed import repeats at most this
	// much work.
	SaveInterval = time.Second

	// ProgressSuffix ends the name of the file with the progress.
	ProgressSuffix = ".vectord-import"

	// PartialSuffix marks the file of an export until it is complete. A part of a file with JSON
	// lines would look complete.
	PartialSuffix = ".partial"
)

// SaveJSON writes v as JSON and replaces the file atomically.
func SaveJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.WriteFile(durable.OS, path, append(b, '\n'))
}

// RemoveFile removes a file, if it exists.
func RemoveFile(path string) error {
	err := os.Remove(path)
	// The error does not tell: a read-only file system also refuses to remove an absent file.
	if _, statErr := os.Lstat(path); statErr == nil || os.IsPermission(statErr) {
		return err
	}
	return nil
}

// DifferenceError is an error: the target's collection is not as expected.
type DifferenceError struct{ error }

// Differs returns a DifferenceError.
func Differs(format string, args ...any) error { return DifferenceError{fmt.Errorf(format, args...)} }
