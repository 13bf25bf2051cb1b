// Package gossip lets the nodes of a cluster find each other, notice which nodes are gone, and know
// roughly how the others are doing.
//
// This package is not stable: its API may change in any release.
//
// HashiCorp's memberlist maintains the membership: which nodes there are, and which do not answer.
// In addition, every node publishes a small record about itself. All of this is only a hint, for
// routing and for operators. It may be out of date when it is read, and two nodes may disagree
// about it. Everything that nodes must agree on, such as placement, leases, access and schemas, is
// a command in the log and never travels here. docs/internals/decisions/replication.md says
// why news spreads as it does.
//
// News spreads in three ways, and each makes up for losses of the previous one. First, a node that
// receives something new sends it at once to the next member in the order of IDs, and to a few
// random members. The number of these random members grows with the logarithm of the cluster's
// size. Second, the news is added to memberlist's own gossip messages for a few rounds. Third,
// every reconcileInterval, each node compares its records with those of one random member, over a
// stream.
//
// Locks: memberlist calls this package while it holds its own locks, so never call memberlist while
// holding Gossip.mu.
package gossip

import (
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// SecretBytes is the length of a cluster's secret.
const SecretBytes = 32

// SeedsMax limits Options.Seeds.
const SeedsMax = 64

const (
	incarnationMax    = versionMax / 2 // for Options.Incarnation
	clusterBytesMax   = 64
	reconcileInterval = 10 * time.Second
	streamTimeout     = 3 * time.Second        // for a connection, and for reading and writing over it
	joinDelayMin      = 100 * time.Millisecond // between attempts to reach a seed; doubled up to joinDelayMax
	joinDelayMax      = 10 * time.Second
	forgetAfter       = 24 * time.Hour   // how long members that are gone stay listed
	nonMemberLifetime = 10 * time.Minute // how long the records of non-members (nodes that never joined) are kept
	nonMembersMax     = 64               // non-members whose records are kept
	raiseDelay        = time.Second      // minimum time between two increases of the incarnation; see checkSelf
	reclaimAfter      = 10 * time.Second // after this time, a dead node may come back under another address
	packetBytesMax    = 1400
	logLinesPerSecond = 1 // errors of memberlist that become warnings; the others are logged at debug level
	logLinesBurst     = 10
)

// Options configure a node's gossip.
type Options struct {
	// ID names the node in the cluster and never changes: 1 to IDBytesMax bytes. Two running nodes
	// with the same ID disturb each other.
	ID string

	// Incarnation must rise with each start of the node, from 1 to 2^61. If it does not rise, other
	// nodes may believe that the node's old state is the newer one, until the node notices this and
	// takes a higher incarnation.
	Incarnation uint64

	// Cluster is the cluster's name, at most 64 bytes. Messages with the name of another cluster
	// are ignored, so clusters that can reach each other stay separate.
	Cluster string

	// Secret encrypts and authenticates all traffic. It has SecretBytes bytes and is the same on
	// all nodes of the cluster.
	Secret []byte

	// Seeds are addresses, host:port each, through which this node finds the cluster. At most 64.
	// They are tried in the background until another node answers, with a backoff from 100 ms up to 10
	// s. After that they are tried now and then, so that the parts of a split cluster find each
	// other again. The node's own address may be among them.
	Seeds []string

	// Logger logs changes of the membership, and problems. nil: no logs.
	Logger *slog.Logger

	// Registerer registers the metrics. nil: no metrics.
	Registerer prometheus.Registerer

	// Transport carries the traffic. Close shuts it down, and so does a failed Open.
	Transport memberlist.Transport
}

// Gossip is a node's part in the gossip of its cluster. Its methods may be called from any
// goroutine.
type Gossip struct {
	id         string
	logger     *slog.Logger
	metrics    metrics
	list       *memberlist.Memberlist
	carrier    *Carrier // nil: Options.Transport is of another type
	repairs    repairs
	budget     *rate.Limiter // of the bytes that push sends
	payloadMax int           // of a message in one packet, in bytes
	fanout     func(nodes int) int
	observe    func(origin string, v Version, hops uint8) // tells tests about new records; called with mu held

	seeds []string

	ctx     context.Context // cancelled by Close
	stop    context.CancelFunc
	loops   sync.WaitGroup
	wake    chan struct{} // has a value if there is something to push
	streams chan streamJob

	mu         sync.Mutex // guards the fields below
	closed     bool
	self       Record
	version    Version              // of self
	raised     time.Time            // when checkSelf last raised this node's incarnation
	suspected  map[string]Version   // nodes that did not answer this node's probes -> their last known version
	store      store                // of all nodes, this one included
	members    map[string]*member   // all nodes that ever joined
	nonMembers map[string]time.Time // nodes in the store that never joined -> when their first record came
	accusers   map[string]struct{}  // nodes whose records contain suspicions
	live       []*memberlist.Node   // other nodes that are alive or suspect, by ID; the array is never written to
	next       int                  // index of the next node by ID in the field live; 0 if there is none
	pending    pending              // news to push
}

// Open starts gossiping. It fails with KindInvalid if an option is out of range. The seeds are
// tried in the background.
func Open(o Options) (*Gossip, error) {
	g, err := open(o, nil)
	if err != nil {
		_ = o.Transport.Shutdown() // err is the error to report
	}
	return g, err
}

// open starts gossiping. Only tests pass the function adjust, which changes the Gossip and
// memberlist's configuration before the start.
func open(o Options, adjust func(*Gossip, *memberlist.Config)) (*Gossip, error) {
	config, err := o.config()
	if err != nil {
		return nil, err
	}
	g := &Gossip{
		id:         o.ID,
		logger:     o.Logger,
		budget:     rate.NewLimiter(budgetBytesPerSecond, budgetBytesBurst),
		fanout:     fanout,
		seeds:      slices.Clone(o.Seeds),
		wake:       make(chan struct{}, 1),
		streams:    make(chan streamJob, streamQueueMax),
		version:    Version{Incarnation: o.Incarnation},
		suspected:  map[string]Version{},
		store:      store{},
		members:    map[string]*member{},
		nonMembers: map[string]time.Time{},
		accusers:   map[string]struct{}{},
	}
	if g.logger == nil {
		g.logger = slog.New(slog.DiscardHandler)
	}
	g.carrier, _ = o.Transport.(*Carrier)
	g.metrics = newMetrics(o.Registerer)
	g.repairs.mult = repairMult
	g.payloadMax = packetBytesMax - packetOverhead - len(o.Cluster)
	if adjust != nil {
		adjust(g, config)
	}
	g.publishLocked() // no other goroutine has g yet
	config.Delegate, config.Events = delegate{g}, delegate{g}
	config.Logger = log.New(newLogWriter(g.logger, g.suspect), "", 0)
	g.ctx, g.stop = context.WithCancel(context.Background())
	config.Transport = boundedTransport{Transport: o.Transport, ctx: g.ctx}
	if g.list, err = memberlist.Create(config); err != nil {
		g.stop()
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g.mu.Lock()
	g.self.Addresses.Gossip = g.members[g.id].node.Address()
	g.publishLocked()
	g.mu.Unlock()
	for range streamWorkers {
		g.keepRunning(g.streamLoop)
	}
	g.keepRunning(g.pushLoop)
	g.keepRunning(g.joinLoop)
	g.keepRunning(g.reconcileLoop)
	return g, nil
}

// keepRunning starts a loop that ends with g.ctx, and begins again after a panic.
func (g *Gossip) keepRunning(loop func()) {
	g.loops.Go(func() { service.Keep(g.ctx, g.logger, func(context.Context) { loop() }) })
}

// config checks o and returns memberlist's configuration.
func (o Options) config() (*memberlist.Config, error) {
	invalid := func(format string, args ...any) (*memberlist.Config, error) {
		return nil, api.Errorf(api.KindInvalid, "gossip: "+format, args...)
	}
	c := memberlist.DefaultLANConfig()
	if len(o.ID) == 0 || len(o.ID) > IDBytesMax {
		return invalid("the id %q has %d bytes, 1 to %d are allowed", o.ID, len(o.ID), IDBytesMax)
	}
	if o.Incarnation-1 >= incarnationMax {
		return invalid("incarnation %d, 1 to %d are allowed", o.Incarnation, uint64(incarnationMax))
	}
	if len(o.Cluster) > clusterBytesMax {
		return invalid("the cluster's name %q has %d bytes, at most %d are allowed", o.Cluster, len(o.Cluster),
			clusterBytesMax)
	}
	if len(o.Secret) != SecretBytes {
		return invalid("a secret of %d bytes, it must have %d", len(o.Secret), SecretBytes)
	}
	// Derive a separate key, which is independent of everything else that is derived from the
	// secret.
	key, err := hkdf.Key(sha256.New, o.Secret, nil, "vectord gossip 1", SecretBytes)
	if err != nil {
		return nil, fmt.Errorf("gossip: key: %w", err)
	}
	if c.Keyring, err = memberlist.NewKeyring(nil, key); err != nil {
		return nil, fmt.Errorf("gossip: key: %w", err)
	}
	if len(o.Seeds) > SeedsMax {
		return invalid("%d seeds, at most %d are allowed", len(o.Seeds), SeedsMax)
	}
	for _, seed := range o.Seeds {
		if err := checkSeed(seed); err != nil {
			return invalid("seed %q is not host:port: %v", seed, err)
		}
	}
	c.Name, c.Label = o.ID, o.Cluster
	c.TCPTimeout = streamTimeout
	c.PushPullInterval = reconcileInterval
	c.DeadNodeReclaimTime = reclaimAfter
	c.UDPBufferSize = packetBytesMax - checksumBytes // memberlist does not count its checksum when it fills a packet
	c.EnableCompression = false                      // packets are small, and LZW is slow
	return c, nil
}

// Publish replaces the node's record and spreads it, unless nothing has changed. It fails with
// KindInvalid if a field is too long, and with KindClosed after Close.
//
// Publishing costs every node of the cluster a few packets: see budgetBytesPerSecond. It is enough
// to publish every few seconds. If records are published faster than they can be sent,
// only the latest is sent.
func (g *Gossip) Publish(r Record) error {
	if err := r.check(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return api.Errorf(api.KindClosed, "gossip is closed")
	}
	r.Addresses.Gossip = g.self.Addresses.Gossip
	if r != g.self {
		g.self = r
		g.publishLocked()
	}
	return nil
}

// publishLocked publishes g.self with the next version. The caller holds mu.
func (g *Gossip) publishLocked() {
	p := published{Record: g.self}
	for _, id := range slices.Sorted(maps.Keys(g.suspected)) {
		if len(p.suspicions) < suspicionsMax {
			p.suspicions = append(p.suspicions, suspicion{id: id, version: g.suspected[id]})
		}
	}
	raw := appendRecord(nil, p)
	g.version.Sequence++
	g.makeRoom()
	var old published
	if it := g.store[g.id]; it != nil {
		old = it.record
	}
	if g.store.merge(recordItem{origin: g.id, version: g.version, raw: raw, record: p}) != outcomeNews {
		panic(fmt.Sprintf("gossip: version %v of %q is not news to itself", g.version, g.id))
	}
	g.recordChanged(g.id, old)
	g.push(g.id, "")
}

// Close stops gossiping. It returns when nothing is sent any more, which takes up to 3 seconds if a
// peer does not answer. Other nodes will then consider this one dead.
func (g *Gossip) Close() error {
	g.mu.Lock()
	closed := g.closed
	g.closed = true
	g.mu.Unlock()
	if closed {
		return nil
	}
	g.stop()
	g.loops.Wait()
	if err := g.list.Shutdown(); err != nil {
		return fmt.Errorf("gossip: close: %w", err)
	}
	return nil
}

// checkSeed returns an error for an address that cannot be dialled.
func checkSeed(seed string) error {
	host, port, err := net.SplitHostPort(seed)
	if err == nil && host == "" {
		err = errors.New("no host")
	}
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err == nil && len(seed) > addressBytesMax {
		err = fmt.Errorf("%d bytes, at most %d are allowed", len(seed), addressBytesMax)
	}
	return err
}
