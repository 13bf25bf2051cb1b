package api

import (
	"io"
	"strings"
	"time"
)

// Snapshot describes a file with the state of a collection, or of a whole node, at one moment.
type Snapshot struct {
	Name     string    // name of the file
	Created  time.Time // when it was finished
	Size     int64     // bytes
	Checksum string    // SHA-256 of the file in hexadecimal; empty if unknown
}

// Backup is a stream with the whole state of a server or a cluster. The reader must close it.
type Backup struct {
	io.ReadCloser
	Size int64 // bytes
	// LeftOut names everything that may be incomplete because it had no majority: distributed
	// collections by their names, teams as teams/NAME, and the data that all nodes keep as /.
	LeftOut []string
}

// SnapshotSource says from where to read a snapshot.
type SnapshotSource struct {
	Location string // file: URL in the server's snapshot directory, or http: or https: URL that the operator allows
	APIKey   string // sent when Location is fetched; empty: none
	RecoverOptions
}

// RecoverOptions say how to use a snapshot or a backup.
type RecoverOptions struct {
	Checksum string // as in Snapshot; empty: not checked
	// From is the name of the collection in the file. Empty: the only one of a collection's snapshot,
	// and otherwise the name under which it is recovered.
	From string
}

// Check returns an error unless the options are valid. The error names the field and the value.
func (o *RecoverOptions) Check() error {
	if o.From != "" {
		if err := CheckCollectionName(o.From); err != nil {
			return Errorf(KindOf(err), "from: %v", err)
		}
	}
	return CheckSnapshotChecksum(o.Checksum)
}

// MaxSnapshotBytes is the largest snapshot that the server accepts.
const MaxSnapshotBytes = 256 << 30

// Snapshot names end with snapshotSuffix.
const (
	snapshotSuffix      = ".snapshot"
	maxSnapshotNameSize = 240 // bytes
)

// CheckSnapshotName returns an error unless name is valid for a snapshot: letters, digits, '.', '_'
// and '-', with ".snapshot" at the end and no '.' at the beginning. Such a name cannot lead out of
// its directory.
func CheckSnapshotName(name string) error {
	valid := len(name) <= maxSnapshotNameSize && strings.HasSuffix(name, snapshotSuffix) && name[0] != '.'
	for i := range len(name) {
		valid = valid && isSnapshotNameByte(name[i])
	}
	if !valid {
		return Errorf(KindUnprocessable,
			"snapshot_name: %q invalid, must be at most %d of a-z, A-Z, 0-9, '.', '_', '-', the first "+
				"not a '.', and end with %q", name[:min(len(name), maxSnapshotNameSize)], maxSnapshotNameSize, snapshotSuffix)
	}
	return nil
}

func isSnapshotNameByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '_' || c == '-'
}

// SnapshotName returns the name for a snapshot of a collection at the given time. An empty
// collection stands for the whole node. The name includes unique, so that two snapshots of the same
// second have different names. It must only have characters that are valid in names.
func SnapshotName(collection string, at time.Time, unique string) string {
	const prefixMax = maxSnapshotNameSize - len("-2006-01-02-15-04-05-") - 16 - len(snapshotSuffix)
	prefix := []byte("full")
	if collection != "" {
		prefix = []byte(collection[:min(len(collection), prefixMax)])
	}
	for i, c := range prefix {
		if !isSnapshotNameByte(c) || i == 0 && c == '.' {
			prefix[i] = '_'
		}
	}
	return string(prefix) + at.UTC().Format("-2006-01-02-15-04-05-") + unique + snapshotSuffix
}

// CheckSnapshotChecksum returns an error unless text is empty or 64 hexadecimal digits.
func CheckSnapshotChecksum(text string) error {
	valid := text == "" || len(text) == 64
	for _, c := range text {
		valid = valid && strings.ContainsRune("0123456789abcdefABCDEF", c)
	}
	if !valid {
		return Errorf(KindUnprocessable, "checksum: %.80q invalid, must be the 64 hexadecimal digits of a SHA-256", text)
	}
	return nil
}
