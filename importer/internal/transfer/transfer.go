// Package transfer has what imports of files and copies of a server share.
package transfer

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
)

const (
	// SaveInterval is how often an import saves its progress. A killed import repeats at most this
	// much work.
	SaveInterval = time.Second

	// ProgressSuffix ends the name of the file with the progress.
	ProgressSuffix = ".vectord-import"

	// Attempts lets an import survive a restart of the server: the backoffs between the attempts add
	// up to ten seconds.
	Attempts = 12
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

// CompareModels returns an error if the target of a copy has other models than the source.
// It prints a note if only the names can be compared.
func CompareModels(notes io.Writer, collection string, vectors api.VectorsParams, target, source map[string]api.CollectionModel) error {
	for _, name := range slices.Sorted(maps.Keys(source)) {
		want := source[name]
		switch have, ok := target[name]; {
		case !ok:
		case !sameModel(have, want, vectors[name].Distance):
			other := fmt.Sprintf("%q", have.Name)
			if strings.EqualFold(have.Name, want.Name) {
				other = "other weights, prefixes or lengths under that name"
			}
			return Differs("the source has the model %q, but collection %q has %s, so searches by text would go wrong",
				want.Name, collection, other)
		case have.Fingerprint != "" && want.Fingerprint == "":
			return Differs("the source knows the model %q only by its name, so its vectors may have other weights or lengths "+
				"than the texts of collection %q", want.Name, collection)
		case have.Fingerprint == "" && want.Fingerprint != "":
			fmt.Fprintf(notes, "note: collection %q knows the model %q only by its name, so other weights may go unnoticed. "+
				"A collection that the import creates also gets the fingerprint\n", collection, have.Name)
		}
	}
	return nil
}

// sameModel compares the fingerprints if both models have one, and otherwise the names.
func sameModel(a, b api.CollectionModel, distance api.Distance) bool {
	if a.Fingerprint == "" || b.Fingerprint == "" {
		return strings.EqualFold(a.Name, b.Name)
	}
	first, errA := base64.StdEncoding.DecodeString(a.Fingerprint)
	second, errB := base64.StdEncoding.DecodeString(b.Fingerprint)
	return errA == nil && errB == nil && api.ModelFingerprint(first).Matches(second, distance)
}
