// Package logversion lists the versions of the commands in a log, for the engine and the scheduler.
//
// Every replica applies every command, and cannot skip an unknown one. So each log has an active
// version, which all its replicas know, and accepts no command that needs a later one. The first
// byte of a command is the version that it needs. An entry of the log raises the active version.
//
// A release fixes what the commands of its version do. Add a version only after a release, with the
// first change that its program could not apply. All changes up to the next release share it.
package logversion

import (
	"fmt"

	"github.com/vectord/vectord/api"
)

// The versions, the oldest first.
const (
	// First has all commands of the first release.
	First = 13

	// Second has the commands of the second release.
	Second = 14

	// Newest is the last version in this list.
	Newest = Second
)

// OldestLog is the lowest version whose commands this program applies, and whose data it reads. A
// log counts as this version until it activates a later one.
const OldestLog = First

// TooOld returns the refusal for all data from before the release candidate: data directories,
// backups and snapshots. Its arguments format the sign by which the caller has recognized them.
func TooOld(format string, args ...any) error {
	return api.Errorf(api.KindUnsupported,
		"the data are too old: a development build before commit 7aebcdca wrote them (%s). "+
			"Open a copy of them with the vectord of commit 7aebcdca, or else with the one that wrote them, "+
			"run vectord export, and import the result into a new data directory",
		fmt.Sprintf(format, args...))
}
