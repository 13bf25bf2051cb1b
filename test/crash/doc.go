// Package crash kills real vectord processes in the middle of their work. Then it checks what the
// next process finds: every acknowledged write, no deleted point, nothing twice, nothing
// half-written.
//
// The package contains only tests. They run the server that TEST_SERVER names, or build it from
// this tree, and send it plain HTTP. They share no code with the server or its client, because a
// mistake in shared code would stay hidden.
//
// The kill test writes points. The chaos test submits tasks, and also kills agents. It uses package
// client. At the end, it compares what the agents were told with what the server has. The test
// of conversations lets a scripted language model fail too, and counts the messages and the facts.
//
// The tests of clusters run three nodes and write to all of them while faults happen. The faults
// are: the leader is killed or stopped, all nodes are killed, a node loses its disk, all nodes are
// restarted one after the other, a disk is full, or links are cut. At the end, the tests compare
// what clients were told with what every node has. They compare tasks, and a set of points whose
// versions show whether a write took effect twice. They also compare registers, whose history
// porcupine checks for linearizability. The tests with a full disk or cut links need root on Linux,
// and are skipped without it. After a failure, the nodes' logs remain in a folder that the output
// names.
//
// The tests named TestLongManual… follow the procedures of docs/operations with the commands of
// vectord, while clients write to collections and teams.
//
// The quick tests cause a few faults of the most important kinds. The tests named TestLong… cause
// more faults, of all kinds, if TEST_LONG=1. These variables make them even longer: CRASH_ROUNDS
// (number of kills, default 30), CRASH_POINTS (points that stay untouched, default 2000),
// CHAOS_TASKS, CHAOS_AGENTS, CHAOS_KILLS (kills of the server), CLUSTER_ROUNDS (faults of each
// kind), CLUSTER_FILL (MiB that a node must fetch after it has lost its disk), and CLUSTER_SHARDS
// (number of groups in the test with many groups). CRASH_SEED repeats the random choices of a
// failed run, but not the timing of its threads.
package crash
