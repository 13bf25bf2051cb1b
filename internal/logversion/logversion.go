// Package logversion lists the versions of the commands in a log, for the engine and the scheduler.
//
// Every replica applies every command, and cannot skip an unknown one. So each log has an active
// version, which all its replicas know, and accepts no command that needs a later one. The first
// byte of a command is the version that it needs. An entry of the log raises the active version.
//
// A release fixes what the commands of its version do. Add a version only after a release, with the
// first change that its program could not apply. All changes up to the next release share it.
package logversion

// The versions, the oldest first.
const (
	// First has all commands of the first release. Lower numbers belong to development builds.
	First = 13

	// Newest is the last version in this list.
	Newest = First
)

// The lowest versions that this program accepts.
const (
	// OldestLog is the lowest version whose commands it applies. A log counts as this version until
	// it activates a later one.
	OldestLog = First
	// OldestRows is the lowest version whose stored rows it reads. A standalone server and a
	// restored backup have no commands left to apply, so they need no more.
	OldestRows = 8
	// OldestSnapshot is the lowest version whose snapshots of collections it recovers.
	OldestSnapshot = 5
)
