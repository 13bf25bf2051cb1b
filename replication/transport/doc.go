// Package transport connects the nodes of a cluster over one TCP port each. It carries the streams
// of all Raft groups, and calls between the nodes.
//
// This package is not stable: its API may change in any release.
//
// # Connections
//
// A connection begins with TLS (see Security). Then the dialler sends a hello with the protocol's
// version, the cluster, the kind of connection and, for a Raft stream, the group. The acceptor
// answers with one byte if it agrees, or with the reason for its refusal. After that, a stream
// belongs to its group's raft.StreamLayer, and a connection for calls carries frames (see
// frame.go). The dialler writes nothing of a call before the acceptor has agreed, so a refused dial
// has no effect.
//
// # Calls
//
// Calls to one node share two connections: one for small requests (up to 64 KiB) and one for large
// ones. Requests go from the dialler to the acceptor, and replies the other way, in any order; both
// carry the ID of their call. Messages that are longer than a chunk are split. Large messages take
// turns chunk by chunk, and small messages go first. So a small message waits for at most one chunk
// and the data in the kernel's buffers, however long a large message is.
//
// When a call fails, the caller must know whether it may have had an effect. With ErrUnreachable,
// it certainly had none. With ErrUnknown, it may have had one. Any other error is the handler's own
// response.
//
// # Broken links
//
// A connection counts as broken if nothing arrives on it for some seconds, however long its
// messages take. The transport also probes the nodes that it watches (links.go). While the link to
// one of them is broken, new calls and streams go through a third node (tunnel.go).
//
// # Locks
//
// The order is links.mu, Transport.mu, lane.mu. No other locks are held together.
package transport
