package raftgroup

import "time"

// An entry costs each node a message and an fsync. So while the disks are busy with
// Options.InFlight entries, small operations gather for the next one. Two kinds of entries do not
// wait for that:
//
//   - Large entries, because more waiting would save little.
//   - Entries that the network holds anyway. Between distant nodes, the leader sends entries at an
//     even pace, and as many as one round trip has room for.

const (
	// inFlightMax and inFlightBytesMax limit the entries beyond Options.InFlight.
	inFlightMax      = 64
	inFlightBytesMax = 8 << 20

	largeEntryBytes = 64 << 10

	// The pace is one entry per paceMin, and at most pacedMax entries per round trip.
	paceMin  = 2 * time.Millisecond
	pacedMax = 32
)

// inFlight counts the entries that were proposed and are not applied yet.
type inFlight struct {
	entries, bytes int
	latest         time.Time     // when the last one was proposed
	roundTrip      time.Duration // to the most distant follower, without its disk
}

// admits reports whether the leader may propose an entry now. usual is Options.InFlight. If the
// entry only has to keep the pace, pause says for how long.
func (f *inFlight) admits(waitingBytes, usual int) (now bool, pause time.Duration) {
	pace := max(paceMin, f.roundTrip/pacedMax)

	switch {
	case f.entries < usual:
		return true, 0
	case f.entries >= inFlightMax || f.bytes >= inFlightBytesMax:
		return false, 0
	case waitingBytes >= largeEntryBytes:
		return true, 0
	case f.entries >= usual+int(f.roundTrip/pace):
		return false, 0
	}

	pause = pace - time.Since(f.latest)
	return pause <= 0, pause
}

func (f *inFlight) add(bytes int) {
	f.entries++
	f.bytes += bytes
	f.latest = time.Now()
}

func (f *inFlight) remove(bytes int) {
	f.entries--
	f.bytes -= bytes
}
