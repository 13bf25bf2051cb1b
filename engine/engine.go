// Package engine stores and searches collections of points. It is not a stable API: programs that
// embed the database use package vectord and the interfaces of package api.
//
// The package has two sides, and wall.go has the interfaces between them:
//
//   - A [DB] is one replica's data, and there is one for each log. It proposes commands to that
//     log, applies them, and reads its own shards. It never calls another DB.
//   - A [Coordinator] serves the clients of a node. It checks their requests, enforces strict mode,
//     and passes each request to the node's main DB, or to the DBs of the collection's shards.
//
// Everything that changes state is a command in the log ([Log]). An [Applier] applies commands in
// one goroutine, and commits them atomically. Points in storage are the truth. The slot tables,
// indexes, filter caches and the hot set are derived from them and may be dropped at any time.
//
// Lock order: the locks of memories and Process.mu come first. Then follow Shard.applying and
// payloadindex.Indexes, and then one of expiry.mu, the lock of a vectorindex.Index,
// payloadindex.Cache and the lock of a recall.Estimate. No goroutine holds two of these last four.
// The locks of catalog.Catalog, of snapshots and of pending writes are never held while another
// lock is taken.
package engine
