package pbft

import (
	"fmt"
	"time"
)

// Defaults of Config.
const (
	DefaultCheckpointEvery = 128
	DefaultInFlight        = 8
	DefaultBatchRequests   = 1024
	DefaultBatchBytes      = 1 << 20
	DefaultRequestTimeout  = 2 * time.Second
	DefaultResendEvery     = 500 * time.Millisecond
)

// checkpointsInWindow is how many checkpoints fit into the window of sequence numbers that replicas
// vote on. With more than one, ordering goes on while a checkpoint becomes stable.
const checkpointsInWindow = 4

// Config is the same on all replicas of a group, except for FastPath. Zero values mean defaults,
// except where the field says otherwise.
type Config struct {
	ID       uint32 // separates ledgers that have the same keys
	Epoch    uint32 // changes with the list of keys, so that old messages become invalid
	Replicas int    // 3f+1, where f replicas may lie; at least 4
	Clients  int    // clients that may sign requests; not 0

	CheckpointEvery uint64        // sequence numbers between two checkpoints
	InFlight        uint64        // max batches that are proposed but not delivered
	BatchRequests   int           // max requests of a batch
	BatchBytes      int           // max bytes of commands in a batch, and in a request
	RequestTimeout  time.Duration // a request that waits longer makes a replica leave the view
	ResendEvery     time.Duration // messages without an effect are repeated after this time
	// FastPath reports whether this replica may commit the batch with a sequence number after two
	// message delays; nil: it always may. The replica asks when it could send its Commit for the
	// batch. The responses may differ between replicas and change at any time, because a replica
	// that takes the slow path only sends its Commit earlier.
	FastPath func(seq uint64) bool

	// choose is the rule that view changes depend on. Tests replace it by wrong rules, to see
	// whether the simulator notices. nil: the function choose.
	choose func(f int, seq uint64, changes []*ViewChange) (Digest, bool)
}

func (c Config) withDefaults() (Config, error) {
	if c.Replicas < 4 || c.Replicas%3 != 1 || c.Replicas > 1000 {
		return c, fmt.Errorf("%d replicas: want 3f+1, at least 4 and at most 1000", c.Replicas)
	}
	if c.Clients < 1 || c.Clients > 10000 {
		return c, fmt.Errorf("%d clients: want 1 to 10000", c.Clients)
	}
	setDefault(&c.CheckpointEvery, DefaultCheckpointEvery)
	setDefault(&c.InFlight, DefaultInFlight)
	setDefault(&c.BatchRequests, DefaultBatchRequests)
	setDefault(&c.BatchBytes, DefaultBatchBytes)
	setDefault(&c.RequestTimeout, DefaultRequestTimeout)
	setDefault(&c.ResendEvery, DefaultResendEvery)
	if c.choose == nil {
		c.choose = choose
	}
	return c, nil
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// faulty returns f, the number of replicas that may lie.
func (c *Config) faulty() int { return (c.Replicas - 1) / 3 }

// quorum returns 2f+1. Two quorums have at least one honest replica in common.
func (c *Config) quorum() int { return 2*c.faulty() + 1 }

// window returns the size of the window. Replicas vote only on that many sequence numbers after the
// last stable checkpoint.
func (c *Config) window() uint64 { return checkpointsInWindow * c.CheckpointEvery }

// Primary returns the replica that proposes batches in a view.
func (c *Config) Primary(view uint64) int { return int(view % uint64(c.Replicas)) }
