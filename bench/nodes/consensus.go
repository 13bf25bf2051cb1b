// Package nodes starts the servers of benchmarks, and has those benchmarks that need several nodes
// or kill one.
package nodes

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/transport"
)

// Consensus measures writes that a majority of nodes must have on disk. Every client sends one
// request at a time. The clients and all nodes run in this process, and the nodes talk over
// loopback.
type Consensus struct {
	Dir       string // for temporary data; empty: the system's temporary directory
	Nodes     int
	Clients   int
	Operation Operation
	Batch     int // operations per request; 0 means 1
	Duration  time.Duration
	Delay     time.Duration // of everything that one node sends to another, in addition to loopback's
}

// Operation is a kind of write. Each has a payload of 200 bytes.
type Operation int

const (
	// SubmitTask adds a task to a durable queue, like a message that is published. No agent takes it.
	SubmitTask Operation = iota
	// PutPoint stores a point without vectors under a new id, like a put in a key-value store. The
	// ids ascend.
	PutPoint
)

// ConsensusReport is the result of Consensus.
type ConsensusReport struct {
	// Latency is the time until a request is final: on the disks of a majority and applied by the
	// leader.
	Latency bench.Latency
	// Rate is the operations per second. The time ends when all nodes have applied all of them, so
	// followers that fall behind lower it.
	Rate float64
	// CPU is the processor time of all nodes and clients per operation, in microseconds.
	CPU float64
}

const (
	queue        = "consensus"
	collection   = "consensus"
	payloadBytes = 200
	letterBytes  = 1 << 20     // from which the payloads are cut
	voteLimit    = time.Minute // for all nodes to get a vote
	applyLimit   = time.Minute // for all nodes to apply the last write
)

// Run starts a cluster and runs the benchmark.
func (c *Consensus) Run(ctx context.Context) (report ConsensusReport, err error) {
	if c.Nodes < 1 || c.Clients < 1 || c.Duration <= 0 {
		return report, fmt.Errorf("%d nodes, %d clients and %v: all must be positive", c.Nodes, c.Clients, c.Duration)
	}
	if c.Batch < 0 || c.Batch > api.MaxTaskBatch {
		return report, fmt.Errorf("batch: %d invalid, must be from 0 to %d", c.Batch, api.MaxTaskBatch)
	}
	dir, err := os.MkdirTemp(c.Dir, "vectord-bench-")
	if err != nil {
		return report, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var nodes []*member
	var network Network
	defer func() {
		for _, m := range slices.Backward(nodes) {
			err = errors.Join(err, m.Close())
		}
		network.Close()
	}()
	network.Shape(Link{Delay: c.Delay})
	security := transport.Security{Secret: rand.Text()}
	var join []string
	for i := range c.Nodes {
		address, err := FreeAddress()
		if err != nil {
			return report, err
		}
		far := address
		if c.Delay > 0 {
			if far, err = network.Relay(address); err != nil {
				return report, err
			}
		}
		m := &member{config: node.Config{DataDir: filepath.Join(dir, fmt.Sprint(i)), Logger: slog.New(slog.DiscardHandler),
			Cluster: &node.Cluster{Listen: address, Advertise: far, Join: join, Security: security}}}
		if m.Node, err = node.Open(m.config); err != nil {
			return report, err
		}
		nodes, join = append(nodes, m), append(join, far)
		if err := await(ctx, nodes); err != nil {
			return report, err
		}
	}
	write, err := c.Operation.prepare(ctx, nodes[0].Node)
	if err != nil {
		return report, err
	}
	return c.measure(ctx, nodes[0].Node, write)
}

// writer writes a batch with one operation for each payload.
type writer func(ctx context.Context, payloads [][]byte) error

// prepare creates the queue or the collection for the operations.
func (o Operation) prepare(ctx context.Context, leader *node.Node) (writer, error) {
	if o == SubmitTask {
		config := api.DefaultQueueConfig()
		config.MaxDepth = api.MaxQueueTasks
		return func(ctx context.Context, payloads [][]byte) error {
			tasks := make([]api.NewTask, len(payloads))
			for i := range tasks {
				tasks[i].Payload = payloads[i]
			}
			out, err := leader.Scheduler().Tasks().Submit(ctx, queue, tasks)
			for i := range out {
				err = cmp.Or(err, out[i].Err)
			}
			return err
		}, leader.Scheduler().Queues().Put(ctx, queue, config)
	}
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.Vectors = nil
	var ids atomic.Uint64
	return func(ctx context.Context, payloads [][]byte) error {
		points := make([]api.Point, len(payloads))
		first := ids.Add(uint64(len(points))) - uint64(len(points))
		for i := range points {
			points[i] = api.Point{ID: api.NumberID(first + uint64(i)), Payload: payloads[i]}
		}
		_, err := leader.Engine().Write(ctx, collection, []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{})
		return err
	}, leader.Engine().CreateCollection(ctx, collection, config)
}

// member is a node of the cluster.
type member struct {
	*node.Node
	config node.Config
}

// FreeAddress returns a free TCP address (host:port) on the loopback interface.
func FreeAddress() (string, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return ln.Addr().String(), ln.Close()
}

// await waits until all nodes have a vote. When a new member has received the data of the other
// nodes, it must be closed and opened again.
func await(ctx context.Context, nodes []*member) error {
	ctx, cancel := context.WithTimeout(ctx, voteLimit)
	defer cancel()
	for {
		last := nodes[len(nodes)-1]
		select {
		case <-last.Reopen():
			if err := last.Close(); err != nil {
				return err
			}
			var err error
			if last.Node, err = node.Open(last.config); err != nil {
				return err
			}
		case <-ctx.Done():
			return fmt.Errorf("not all of %d nodes have a vote: %w", len(nodes), ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
		peers, err := nodes[0].Membership().Peers(ctx)
		if err != nil && ctx.Err() == nil {
			return err
		}
		if len(peers) == len(nodes) && !slices.ContainsFunc(peers, func(p api.Peer) bool { return !p.Voter || !p.Alive }) {
			return nil
		}
	}
}

func (c *Consensus) measure(ctx context.Context, leader *node.Node, write writer) (ConsensusReport, error) {
	batch, letters := max(c.Batch, 1), newLetters()
	took := make([][]time.Duration, c.Clients)
	begin, cpu := time.Now(), bench.CPUTime()
	err := bench.Each(ctx, c.Clients, c.Clients, func(client int) error {
		for more := true; more; more = time.Since(begin) < c.Duration {
			payloads, sent := cutPayloads(letters, batch), time.Now()
			if err := write(ctx, payloads); err != nil {
				return err
			}
			took[client] = append(took[client], time.Since(sent))
		}
		return nil
	})
	if err == nil {
		err = awaitApplied(ctx, leader)
	}
	if err != nil {
		return ConsensusReport{}, err
	}
	elapsed, cpu := time.Since(begin), bench.CPUTime()-cpu
	requests := slices.Concat(took...)
	operations := float64(len(requests) * batch)
	return ConsensusReport{Latency: bench.LatencyOf(requests), Rate: operations / elapsed.Seconds(),
		CPU: float64(cpu.Microseconds()) / operations}, nil
}

// newLetters returns random letters for payloads. Equal payloads would compress to almost nothing.
func newLetters() []byte {
	letters := make([]byte, letterBytes)
	for i := range letters {
		letters[i] = 'a' + mathrand.N[byte](26)
	}
	return letters
}

// cutPayloads returns n JSON objects in new memory, each with a random part of the letters.
func cutPayloads(letters []byte, n int) [][]byte {
	const head, tail = `{"text":"`, `"}`
	const textBytes = payloadBytes - len(head) - len(tail)
	payloads, memory := make([][]byte, n), make([]byte, n*payloadBytes)
	for i := range payloads {
		text := letters[mathrand.N(len(letters)-textBytes):][:textBytes]
		p := append(memory[i*payloadBytes:][:0:payloadBytes], head...)
		payloads[i] = append(append(p, text...), tail...)
	}
	return payloads
}

// awaitApplied waits until every node has applied what any node had applied at the call.
func awaitApplied(ctx context.Context, leader *node.Node) error {
	ctx, cancel := context.WithTimeout(ctx, applyLimit)
	defer cancel()
	byApplied := func(a, b api.Peer) int { return cmp.Compare(a.Applied, b.Applied) }
	for last := uint64(0); ; time.Sleep(time.Millisecond) {
		peers, err := leader.Membership().Peers(ctx)
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return fmt.Errorf("wait until all nodes have applied the writes: %w", err)
		}
		last = cmp.Or(last, slices.MaxFunc(peers, byApplied).Applied)
		if slices.MinFunc(peers, byApplied).Applied >= last {
			return nil
		}
	}
}
