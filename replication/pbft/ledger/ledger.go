// Package ledger keeps one log of commands for parties that do not trust each other. Each party
// runs a member. The members agree by Byzantine consensus (package pbft), so the log survives if
// fewer than a third of them lie.
//
// This package is not stable: its API may change in any release.
//
// Log implements replication.Log. In addition, it can prove every entry: see Log.Proof and Verify.
//
// # Goroutines
//
// One goroutine, run, owns the replica and passes on its output. Others write to the disk
// (writeAll), apply entries (applyAll), wait until the entries are durable (syncAll), and serve the
// connections. They reach the replica only through the queue Log.inputs.
package ledger

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/replication"
	"github.com/vectord/vectord/replication/pbft"
)

// Limits.
const (
	operationsMax = 4096     // in one request
	requestBytes  = 1 << 20  // of the commands in one request
	queueBytes    = 64 << 20 // of all waiting commands
	overheadBytes = 128      // added to each command in these sums
	// checkpointEvery is lower than the default. Checkpoints cost little here, because the state is
	// not hashed, and they keep view changes short.
	checkpointEvery = 32
	closeWait       = 10 * time.Second
)

// Member is one replica of the ledger.
type Member struct {
	Address string // host:port
	Key     ed25519.PublicKey
}

// Group describes the members of a ledger. It is the same on all members. Verify needs no other
// information about the ledger.
type Group struct {
	ID      uint32 // separates ledgers whose members have the same keys
	Epoch   uint32 // changes whenever Members changes
	Members []Member
	// Version is the version of the commands, see package logversion. It never changes, so all
	// members apply a command in the same way, whatever release they run.
	Version uint8
}

// Options configure a member.
type Options struct {
	Group
	Dir            string                // for the log
	Self           int                   // this member's index in Members
	Key            ed25519.PrivateKey    // belongs to the public key Members[Self].Key
	RequestTimeout time.Duration         // after which members replace the primary; 0: pbft.DefaultRequestTimeout
	FastPath       func(seq uint64) bool // see pbft.Config; each member decides for itself
	Logger         *slog.Logger          // nil: slog.Default()
	Registerer     prometheus.Registerer // receives the metrics; nil: none
	Now            func() time.Time      // the machine's clock; nil: time.Now
	// Fatal is called with the first error that the member cannot recover from. nil logs the error
	// and exits with status 1.
	Fatal func(error)

	disk     vfs.FS                            // for tests; nil: the operating system's
	delay    time.Duration                     // of each message, for benchmarks
	withhold func(to int, m pbft.Message) bool // whether a message is not sent, for tests; nil: never
}

// keys returns keys that sign with a member's private key. The members' public keys are listed
// twice, because each member is a replica and also the client that sends its users' requests.
func (g *Group) keys(private ed25519.PrivateKey) pbft.Ed25519 {
	k := pbft.Ed25519{Private: private}
	for range 2 {
		for _, m := range g.Members {
			k.Public = append(k.Public, m.Key)
		}
	}
	return k
}

func (g *Group) config() pbft.Config {
	return pbft.Config{
		ID: g.ID, Epoch: g.Epoch, Replicas: len(g.Members), Clients: len(g.Members), CheckpointEvery: checkpointEvery,
	}
}

// Log is a member's copy of the ledger.
type Log struct {
	o       Options
	cfg     pbft.Config
	keys    *pbft.Cache
	db      *durable.DB
	applier replication.Applier
	network *network
	replica *pbft.Replica // owned by run

	inputs  queue[func()]       // for the goroutine that owns the replica
	writes  queue[write]        // for writeAll
	applies queue[func() error] // for applyAll
	syncs   queue[func() error] // the durable functions of the Applier
	stop    chan struct{}
	close   func() error // calls finish once
	done    sync.WaitGroup
	view    atomic.Uint64 // of the replica

	evidence      []atomic.Pointer[pbft.Evidence] // on the disk, by member; nil: none
	commitSeconds prometheus.Histogram

	mu      sync.Mutex // guards the fields below
	waiting []*proposal
	bytes   int       // of waiting
	open    *open     // the request that the members are working on; nil: none
	number  uint64    // of the last request
	idle    sync.Cond // signalled when nothing waits any more
	closed  bool
	failed  error

	records   uint64       // number of the last record on the disk; owned by writeAll
	history   pbft.History // after the last stored batch; owned by applyAll
	lastIndex uint64       // of the last applied entry; owned by applyAll
}

var _ replication.Log = (*Log)(nil)

// proposal is a command or a barrier that waits for its outcome.
type proposal struct {
	group   uint32
	command []byte
	barrier bool
	outcome chan outcome // buffered, so that answering never blocks
}

type outcome struct {
	result logentry.Result
	err    error
}

// open is a request of this member that is not applied yet.
type open struct {
	request   *pbft.Request
	proposals []*proposal
	sent      time.Time
	repeatAt  time.Time // when the other members get it too, so that a primary cannot ignore it
}

// Open starts a member. The Applier has applied the log up to lastIndex; Open applies the rest.
func Open(a replication.Applier, lastIndex uint64, o Options) (*Log, error) {
	if o.Self < 0 || o.Self >= len(o.Members) || !o.Members[o.Self].Key.Equal(o.Key.Public()) {
		return nil, api.Errorf(api.KindInvalid, "the key does not belong to member %d of %d", o.Self, len(o.Members))
	}
	if o.disk == nil {
		o.disk = vfs.Default
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) {
			o.Logger.Error("stopping: the ledger has failed", "err", err)
			os.Exit(1)
		}
	}
	l := &Log{o: o, cfg: o.config(), keys: pbft.NewCache(o.keys(o.Key)), applier: a, stop: make(chan struct{}), lastIndex: lastIndex}
	l.cfg.RequestTimeout, l.cfg.FastPath = o.RequestTimeout, o.FastPath
	l.history.Executed = make([]uint64, len(o.Members))
	l.evidence, l.commitSeconds = make([]atomic.Pointer[pbft.Evidence], len(o.Members)), newCommitSeconds()
	l.idle.L = &l.mu
	l.close = sync.OnceValue(l.finish)
	for _, q := range []interface{ init() }{&l.inputs, &l.writes, &l.applies, &l.syncs} {
		q.init()
	}
	if err := l.start(); err != nil {
		return nil, errors.Join(err, l.closeFiles())
	}
	if o.Registerer != nil {
		l.register(o.Registerer)
	}
	return l, nil
}

func (l *Log) start() (err error) {
	if l.db, err = l.openDB(); err != nil {
		return err
	}
	records, err := l.readRecords()
	if err != nil {
		return err
	}
	if err := l.readEvidence(); err != nil {
		return err
	}
	if err := l.readBatches(); err != nil {
		return err
	}
	if l.replica, err = pbft.New(l.o.Self, l.cfg, l.keys, records, l.sinceEpoch()); err != nil {
		return err
	}
	if l.network, err = l.listen(); err != nil {
		return err
	}
	for _, f := range []func(){l.run, l.writeAll, l.applyAll, l.syncAll} {
		l.done.Go(f)
	}
	return nil
}

func (l *Log) sinceEpoch() time.Duration {
	if l.o.Now != nil {
		return time.Duration(l.o.Now().UnixNano())
	}
	return time.Duration(time.Now().UnixNano())
}

// run owns the replica.
func (l *Log) run() {
	timer := time.NewTimer(0)
	for {
		select {
		case <-l.stop:
			return
		case <-l.inputs.ready:
		case <-timer.C:
		}
		l.replica.Advance(l.sinceEpoch())
		for _, input := range l.inputs.take() {
			input()
		}
		view, _ := l.replica.View()
		l.view.Store(view)
		l.repeat()
		l.carryOut(l.replica.Take())
		timer.Reset(l.replica.Deadline() - l.sinceEpoch())
	}
}

// carryOut passes the replica's output to the other goroutines.
func (l *Log) carryOut(out pbft.Output) {
	if len(out.Records) > 0 {
		l.writes.put(newWrite(&out))
	}
	for _, s := range out.Sends {
		l.network.send(s.To, s.Message)
	}
	for _, d := range out.Deliveries {
		l.applies.put(func() error { return l.deliver(&d) })
	}
	if i := out.Install; i != nil {
		l.applies.put(func() error { return l.install(i) })
	}
	for _, e := range out.Evidence {
		l.o.Logger.Error("a member of the ledger has signed two statements that contradict each other",
			"member", e.First.Signer, "view", e.First.View, "number", e.First.Seq)
		l.applies.put(func() error { return l.storeEvidence(e) })
	}
}

// Propose implements replication.Log.
func (l *Log) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	return l.wait(ctx, &proposal{group: group, command: command})
}

// Barrier implements replication.Log.
func (l *Log) Barrier(ctx context.Context) (uint64, error) {
	result, err := l.wait(ctx, &proposal{barrier: true})
	return result.Index, err
}

func (l *Log) wait(ctx context.Context, p *proposal) (logentry.Result, error) {
	if err := ctx.Err(); err != nil {
		return logentry.Result{}, effect.NotAccepted(err)
	}
	p.outcome = make(chan outcome, 1)
	if err := l.accept(p); err != nil {
		return logentry.Result{}, err
	}
	l.inputs.put(l.submit)
	select {
	case o := <-p.outcome:
		return o.result, o.err
	case <-ctx.Done():
		return logentry.Result{}, effect.Unknown(api.KindTimeout, cmp.Or(l.Writable(), ctx.Err()))
	}
}

// accept puts p in the queue, or returns why it cannot.
func (l *Log) accept(p *proposal) error {
	size := len(p.command) + overheadBytes
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.failed != nil:
		return l.failed
	case l.closed:
		return api.Errorf(api.KindClosed, "the ledger is closed")
	case size > requestBytes:
		return api.Errorf(api.KindTooLarge, "command of %d bytes, at most %d are accepted",
			len(p.command), requestBytes-overheadBytes)
	case l.bytes+size > queueBytes:
		return &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
			Text: fmt.Sprintf("%d bytes of writes are waiting, at most %d may", l.bytes, queueBytes)}
	}
	l.waiting = append(l.waiting, p)
	l.bytes += size
	return nil
}

// submit makes one request from the waiting proposals, unless an earlier request is still open. So
// requests grow by themselves while the members are busy.
func (l *Log) submit() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open != nil || len(l.waiting) == 0 {
		return
	}
	count, size := 0, 0
	for count < len(l.waiting) && count < operationsMax {
		next := len(l.waiting[count].command) + overheadBytes
		if size+next > requestBytes {
			break
		}
		size += next
		count++
	}
	proposals := l.waiting[:count:count]
	l.waiting, l.bytes = l.waiting[count:], l.bytes-size
	// Numbers come from the clock, so that they also ascend after a restart.
	l.number = max(l.number+1, l.replica.Executed(l.o.Self)+1, uint64(time.Now().UnixNano()))
	q := &pbft.Request{Client: uint16(l.o.Self), Number: l.number, Command: encodeOperations(proposals)}
	pbft.SignRequest(l.cfg, l.keys, q)
	l.open = &open{request: q, proposals: proposals, sent: time.Now(), repeatAt: time.Now().Add(l.repeatAfter())}
	l.replica.Submit(q)
}

// repeatAfter returns how long a request may take before all members get it. If the primary ignores
// the request, the members can then replace the primary.
func (l *Log) repeatAfter() time.Duration {
	if l.cfg.RequestTimeout > 0 {
		return l.cfg.RequestTimeout / 2
	}
	return pbft.DefaultRequestTimeout / 2
}

func (l *Log) repeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open != nil && time.Now().After(l.open.repeatAt) {
		l.open.repeatAt = time.Now().Add(l.repeatAfter())
		l.network.send(pbft.Everyone, l.open.request)
	}
}

// fail stops the log after an error that leaves its state unknown.
func (l *Log) fail(err error) {
	l.mu.Lock()
	if l.failed != nil {
		l.mu.Unlock()
		return
	}
	l.failed = fmt.Errorf("the ledger has failed: %w", err)
	l.mu.Unlock()
	l.o.Fatal(err)
	l.abandon()
}

// abandon answers all proposals with an error.
func (l *Log) abandon() {
	l.mu.Lock()
	defer l.mu.Unlock()
	proposals := l.waiting
	if l.open != nil {
		proposals = append(l.open.proposals, proposals...)
	}
	err := l.failed
	if err == nil {
		err = effect.Unknown(api.KindTimeout, "the ledger was closed before the members agreed")
	}
	for _, p := range proposals {
		p.outcome <- outcome{err: err}
	}
	l.waiting, l.open, l.bytes = nil, nil, 0
	l.idle.Broadcast()
}

// Close implements replication.Log. If too few members answer, it gives up after 10 seconds.
// Further calls return the result of the first one.
func (l *Log) Close() error { return l.close() }

// finish waits for the outcome of all accepted proposals, and then ends the log.
func (l *Log) finish() error {
	l.mu.Lock()
	l.closed = true
	giveUp := time.AfterFunc(closeWait, l.abandon)
	for l.open != nil || len(l.waiting) > 0 {
		l.idle.Wait()
	}
	l.mu.Unlock()
	giveUp.Stop()
	return l.halt()
}

// halt ends all goroutines, without waiting for proposals.
func (l *Log) halt() error {
	close(l.stop)
	l.network.close()
	l.done.Wait()
	return l.closeFiles()
}

func (l *Log) closeFiles() error {
	if l.db == nil {
		return nil
	}
	return l.db.Close()
}

// queue passes values from any goroutines to the one goroutine that calls the method take. The
// method put never blocks.
type queue[T any] struct {
	ready chan struct{} // has a value if there may be items
	mu    sync.Mutex
	items []T
}

func (q *queue[T]) init() { q.ready = make(chan struct{}, 1) }

func (q *queue[T]) put(v T) {
	q.mu.Lock()
	q.items = append(q.items, v)
	q.mu.Unlock()
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

// take returns all items.
func (q *queue[T]) take() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	items := q.items
	q.items = nil
	return items
}
