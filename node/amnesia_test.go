package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/storage"
)

// kill ends the node like SIGKILL. Its directory stays as it is at this moment.
func (c *clusterNode) kill() {
	left := c.copy()
	c.rename(left)
	p := c.set(nil)
	p.station.kill()
	c.dir = left
	close(p.stop)
	c.tail.Go(func() {
		<-p.ended
		if err := os.RemoveAll(p.dir); err != nil {
			c.t.Error(err)
		}
	})
}

// rename makes a copy of the node's directory count as the original. Otherwise the node would
// notice that its data were copied.
func (c *clusterNode) rename(to string) {
	before, err := cluster.OpenIdentity(c.dir)
	if err != nil || before.Copied {
		return
	}
	after, err := cluster.OpenIdentity(to)
	if err == nil {
		err = after.Save()
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// copy returns a copy of the directory at one moment.
func (c *clusterNode) copy() string {
	synctest.Wait()
	to := filepath.Join(filepath.Dir(c.dir), strconv.FormatUint(rand.Uint64(), 36))
	if err := copyDir(to, c.dir); err != nil {
		c.t.Fatal(err)
	}
	return to
}

// copyDir copies a folder. Hard links stay hard links.
func copyDir(to, from string) error {
	copied := map[string]os.FileInfo{}
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if d.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		for name, known := range copied {
			if os.SameFile(known, info) {
				return os.Link(name, target)
			}
		}
		copied[target] = info
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, b, 0o600)
	})
}

// An amnesia is one run of TestAmnesia. Clients write to a cluster while nodes lose part of their
// data, leadership moves, and nodes join and leave. Every run damages at least one node.
type amnesia struct {
	t     *testing.T
	rng   *rand.Rand
	tally *tally
	base  string // parent folder of the nodes' directories
	made  int    // number of nodes created so far
	did   []string
	hurt  bool // a node has been damaged
	// copies is the number of nodes that keep the team and each shard of the distributed collection.
	// 0: the cluster has neither.
	copies int
	// early has copies of the directories from before the distributed collection and the team existed.
	// Only the first round uses them.
	early map[*clusterNode]string

	mu           sync.Mutex     // guards the fields below
	nodes        []*clusterNode // only changed by run
	acknowledged map[uint64]bool
}

// faults are the kinds of damage to the directory of a stopped node. Each returns a description of
// what it did.
var faults = map[string]func(a *amnesia, c *clusterNode) string{
	"flipped byte":   (*amnesia).flip,
	"truncated tail": (*amnesia).cut,
	"old copy":       nil, // handled by amnesia.damage
	"lost directory": (*amnesia).lose,
}

// A tally counts events over several runs.
type tally struct {
	mu     sync.Mutex // guards counts
	counts map[string]int
}

func (y *tally) add(what string, n int) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.counts[what] += n
}

func (y *tally) String() string {
	y.mu.Lock()
	defer y.mu.Unlock()
	var b strings.Builder
	for _, what := range slices.Sorted(maps.Keys(y.counts)) {
		fmt.Fprintf(&b, "\n%8d  %s", y.counts[what], what)
	}
	return b.String()
}

// target returns the folder that a fault hits: the node's directory, or the folder of one of its
// shards and teams. The logs of all groups share one store, which is outside of these folders.
func (a *amnesia) target(c *clusterNode) string {
	folders, _ := filepath.Glob(filepath.Join(c.dir, shardsDir, "*[0-9]")) // the pattern is valid
	if len(folders) == 0 || a.rng.IntN(2) == 0 {
		return c.dir
	}
	a.tally.add("faults aimed at the folder of a shard or team", 1)
	return folders[a.rng.IntN(len(folders))]
}

// damageable returns the files of a random target that are not empty, in order.
func (a *amnesia) damageable(c *clusterNode) (files []string) {
	err := filepath.WalkDir(a.target(c), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			if info, err := d.Info(); err == nil && info.Size() > 0 {
				files = append(files, path)
			}
		}
		return err
	})
	if err != nil || len(files) == 0 {
		a.t.Fatal(files, err)
	}
	return files
}

func (a *amnesia) flip(c *clusterNode) string {
	files := a.damageable(c)
	path := files[a.rng.IntN(len(files))]
	b, err := os.ReadFile(path)
	if err != nil {
		a.t.Fatal(err)
	}
	at := a.rng.IntN(len(b))
	b[at] ^= 1 << a.rng.IntN(8)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(b[at:at+1], int64(at))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		a.t.Fatal(err)
	}
	return fmt.Sprint(strings.TrimPrefix(path, c.dir), " at ", at, " of ", len(b))
}

func (a *amnesia) cut(c *clusterNode) string {
	files := slices.DeleteFunc(a.damageable(c), func(path string) bool { return filepath.Ext(path) != ".log" })
	path := files[a.rng.IntN(len(files))]
	info, err := os.Stat(path)
	if err != nil {
		a.t.Fatal(err)
	}
	size := a.rng.Int64N(info.Size())
	if err := os.Truncate(path, size); err != nil {
		a.t.Fatal(err)
	}
	return fmt.Sprint(strings.TrimPrefix(path, c.dir), " to ", size, " of ", info.Size())
}

func (a *amnesia) lose(c *clusterNode) string {
	target := a.target(c)
	parts := []string{"", raftDir, filepath.Join(raftDir, logDir), filepath.Join(raftDir, snapshotDir), "pebble"}
	if target != c.dir {
		parts = []string{"", "..", "data", filepath.Join("data", "pebble"), snapshotDir}
	}
	path := filepath.Join(target, parts[a.rng.IntN(len(parts))])
	if err := os.RemoveAll(path); err != nil {
		a.t.Fatal(err)
	}
	return strings.TrimPrefix(path, c.dir) + "/"
}

// A request stores numberedPayload(i) through a node.
type request func(ctx context.Context, n *Node, i uint64) error

func numberedPayload(i uint64) []byte { return fmt.Appendf(nil, `{"i":%d}`, i) }

// pointIn returns a request that writes a point to a collection.
func pointIn(collection string) request {
	return func(ctx context.Context, n *Node, i uint64) error {
		p := api.Point{ID: api.NumberID(i), Vectors: api.Unnamed([]float32{float32(i), 1}),
			Payload: numberedPayload(i)}
		_, err := n.Engine().Write(ctx, collection,
			[]api.Operation{{Kind: api.OpUpsert, Points: []api.Point{p}}}, api.WriteOptions{})
		return err
	}
}

// taskOfTeam is a request that submits a task to the team. It fails unless the node leads the team.
func taskOfTeam(ctx context.Context, n *Node, i uint64) error {
	return submitThrough(ctx, ledTeam{Teams{n}, "team"}, api.NewTask{Payload: numberedPayload(i)})
}

// submitThrough submits a task to the queue "q", as the TCP server does.
func submitThrough(ctx context.Context, broker backend.TaskBroker, task api.NewTask) error {
	return broker.Use(ctx, func(s backend.Scheduler) error {
		out, err := s.Tasks().SubmitEach(ctx, "q", []api.NewTask{task})
		if err != nil {
			return err
		}
		return out[0].Err
	})
}

// write sends requests to random nodes until ctx ends. The tally counts the acknowledged ones under
// the name what.
func (a *amnesia) write(ctx context.Context, rng *rand.Rand, writer uint64, what string, send request) {
	for i := writer << 32; ctx.Err() == nil; i++ {
		time.Sleep(time.Duration(rng.Int64N(int64(100 * time.Millisecond))))
		n := a.any(rng)
		if n == nil {
			continue
		}
		// Give up if no node answers.
		requestCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := send(requestCtx, n, i)
		cancel()
		if err == nil {
			a.tally.add("acknowledged writes: "+what, 1)
			a.mu.Lock()
			a.acknowledged[i] = true
			a.mu.Unlock()
		}
	}
}

// any returns a random node, or nil if that node is down.
func (a *amnesia) any(rng *rand.Rand) *Node {
	a.mu.Lock()
	c := a.nodes[rng.IntN(len(a.nodes))]
	a.mu.Unlock()
	return c.get()
}

// transfer moves leadership to random nodes until ctx ends.
func (a *amnesia) transfer(ctx context.Context, rng *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(rng.Int64N(int64(5 * time.Second))))
		asked, next := a.any(rng), a.any(rng)
		if asked == nil || next == nil {
			continue
		}
		requestCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		if err := asked.Membership().TransferLeadership(requestCtx, next.Membership().Self()); err == nil {
			a.tally.add("transfers of the lead", 1)
		}
		cancel()
	}
}

func (a *amnesia) pause(most time.Duration) { time.Sleep(time.Duration(a.rng.Int64N(int64(most)))) }

// healTimeout is how long recovery from a fault may take in virtual time.
const healTimeout = time.Minute

// whole waits until every replica votes and has all data.
func (a *amnesia) whole() {
	a.t.Helper()
	for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		missing := a.missing()
		if missing == "" {
			return
		}
		if time.Since(begun) > healTimeout {
			a.t.Fatalf("%v after the last start %s", healTimeout, missing)
		}
	}
}

// missing describes the first thing that keeps the cluster from being whole, or returns "".
func (a *amnesia) missing() string {
	groups, missing := a.groups()
	for _, members := range groups {
		for _, m := range members {
			if !m.Group.Votes() {
				return m.name + " has no vote"
			}
			ctx, cancel := context.WithTimeout(a.t.Context(), time.Second)
			err := m.Group.Synced(ctx)
			cancel()
			if err != nil {
				return fmt.Sprint(m.name, " lacks something: ", err)
			}
			if all, err := m.Group.Members(); err != nil || len(all) != len(members) {
				return fmt.Sprint(m.name, " lists the members ", all, err)
			}
		}
	}
	return missing
}

// A member is one node's replica in a group.
type member struct {
	*replica.Replica
	name string
}

// groups returns the members of the cluster's own group and of each shard and team. If a replica is
// not open, groups only describes that.
func (a *amnesia) groups() (groups [][]member, missing string) {
	var main []member
	for _, c := range a.nodes {
		n := c.get()
		if n == nil {
			return nil, c.address() + " is down"
		}
		main = append(main, member{n.replica, c.address()})
	}
	groups = append(groups, main)
	if a.copies == 0 {
		return groups, ""
	}
	collections, _, err := main[0].DB.DistributedCollections()
	teams := main[0].DB.Teams()
	if err != nil || len(collections) != 1 || len(teams) != 1 {
		return nil, fmt.Sprint(main[0].name, " lacks the distributed collection or the team: ", err)
	}
	for _, p := range append(slices.Clone(collections[0].Shards), teams[0].ShardPlacement) {
		var members []member
		for _, c := range a.nodes {
			if n := c.get(); n != nil && slices.Contains(p.Nodes, n.cluster.Self()) {
				m := member{n.cluster.Shards().Replica(p.Shard), fmt.Sprint("replica ", p.Shard, " at ", c.address())}
				if m.Replica == nil {
					return nil, m.name + " is not open"
				}
				members = append(members, m)
			}
		}
		if len(members) != len(p.Nodes) {
			return nil, fmt.Sprint("replica ", p.Shard, " is on ", len(members), " of the nodes")
		}
		groups = append(groups, members)
	}
	return groups, ""
}

// place creates a distributed collection and a team, with a copy on every node.
func (a *amnesia) place() {
	a.early = map[*clusterNode]string{}
	for _, c := range a.nodes {
		a.early[c] = c.copy()
	}
	n, copies := a.nodes[0].get(), len(a.nodes)
	err := n.Engine().CreateCollection(a.t.Context(), "placed", placedConfig(1+a.rng.IntN(2), copies))
	if err := errors.Join(err, Teams{n}.Create(a.t.Context(), "team", copies)); err != nil {
		a.t.Fatal(err)
	}
	a.copies = copies
	a.tally.add("runs with a distributed collection and a team", 1)
	a.whole()
}

func (a *amnesia) run() {
	t := a.t
	a.base = tempDir(t)
	size, placed := 1+a.rng.IntN(3), a.rng.IntN(2) == 0
	if a.rng.IntN(8) == 0 {
		size = 5
	} else if placed {
		size = 3
	}
	a.grow(size)
	if err := a.nodes[0].get().Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	if placed {
		a.place()
	}
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	for w := range uint64(3) {
		rng := rand.New(rand.NewPCG(a.rng.Uint64(), w))
		what, send := "points", pointIn("c")
		if placed && w == 1 {
			what, send = "points of the distributed collection", pointIn("placed")
		} else if placed && w == 2 {
			what, send = "tasks of the team", taskOfTeam
		}
		clients.Go(func() { a.write(ctx, rng, w, what, send) })
	}
	rng := rand.New(rand.NewPCG(a.rng.Uint64(), 3))
	clients.Go(func() { a.transfer(ctx, rng) })
	a.pause(time.Second)
	for rounds := 1 + a.rng.IntN(3); rounds > 0 || !a.hurt; rounds-- {
		a.round()
		clear(a.early)
		a.whole()
		size := []int{1, 2, 3, 3}[a.rng.IntN(4)] // with fewer than three nodes, there is no minority to damage
		if placed {
			size = a.copies + a.rng.IntN(2) // if a node leaves, its replicas move to another one
		}
		a.grow(size)
		a.shrink(size)
	}
	cancel()
	clients.Wait()
	a.whole()
	a.check()
}

// replaceAfter is longer than a node stays down in a round. It is shorter than the default, because
// it also sets how often the cluster looks for replicas whose node has left.
const replaceAfter = 40 * time.Second

// grow adds nodes until the cluster has the given size.
func (a *amnesia) grow(size int) {
	for len(a.nodes) < size {
		a.join(a.newNode())
		a.whole()
	}
}

// newNode describes a node with a directory and an address of its own.
func (a *amnesia) newNode() *clusterNode {
	a.made++
	return &clusterNode{t: a.t, dir: filepath.Join(a.base, fmt.Sprint(a.made), "data"), mayEnd: true,
		cluster: Cluster{Listen: fmt.Sprintf("127.0.0.%d:6336", a.made), ReplaceAfter: replaceAfter}}
}

// join starts a new node, which joins the others.
func (a *amnesia) join(c *clusterNode) *clusterNode {
	for _, other := range a.nodes {
		c.cluster.Join = append(c.cluster.Join, other.address())
	}
	c.run()
	a.note(c, "joins")
	a.tally.add("nodes that joined", 1)
	a.setNodes(append(slices.Clone(a.nodes), c))
	return c
}

// shrink removes nodes until the cluster has the given size.
func (a *amnesia) shrink(size int) {
	for len(a.nodes) > size {
		i := a.rng.IntN(len(a.nodes))
		c := a.nodes[i]
		rest := slices.Delete(slices.Clone(a.nodes), i, i+1)
		for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) { // may fail while leadership moves
			err := rest[0].get().Membership().RemovePeer(a.t.Context(), c.get().Membership().Self(), false)
			if err == nil || api.KindOf(err) == api.KindNotFound { // an earlier attempt may have begun it
				break
			}
			if time.Since(begun) > healTimeout {
				a.t.Fatalf("%s cannot leave: %v", c.address(), err)
			}
		}
		a.note(c, "leaves and", a.end(c))
		a.tally.add("nodes that left", 1)
		a.setNodes(rest)
		a.whole()
	}
}

// setNodes sets the list of nodes. It also tells each node which others it should join if it loses
// its data.
func (a *amnesia) setNodes(nodes []*clusterNode) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.nodes = nodes
	for _, c := range nodes {
		c.cluster.Join = nil
		for _, other := range nodes {
			if other != c {
				c.cluster.Join = append(c.cluster.Join, other.address())
			}
		}
	}
}

// round damages so few nodes that they are a minority in every group, and restarts some of the
// others at the same time.
func (a *amnesia) round() {
	nodes := slices.Clone(a.nodes)
	a.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	damaged := 0
	if minority := (cmp.Or(a.copies, len(nodes)) - 1) / 2; minority > 0 {
		damaged = 1 + a.rng.IntN(minority)
	}
	a.tally.add(fmt.Sprint("rounds with damaged nodes: ", damaged), 1)
	var down []*clusterNode
	for i, c := range nodes {
		if i < damaged {
			a.damage(c)
		} else if a.rng.IntN(3) == 0 {
			a.pause(2 * time.Second)
			a.note(c, a.end(c))
			a.tally.add("restarts of other nodes meanwhile", 1)
		} else {
			continue
		}
		down = append(down, c)
	}
	a.rng.Shuffle(len(down), func(i, j int) { down[i], down[j] = down[j], down[i] })
	for _, c := range down {
		a.pause(5 * time.Second)
		a.note(c, "starts")
		c.start()
	}
}

// damage stops a node and applies a random fault to its directory.
func (a *amnesia) damage(c *clusterNode) {
	kind := slices.Sorted(maps.Keys(faults))[a.rng.IntN(len(faults))]
	a.tally.add("faults: "+kind, 1)
	a.hurt = true
	if kind != "old copy" {
		ended := a.end(c)
		a.note(c, ended, kind, faults[kind](a, c))
		return
	}
	old, ok := a.early[c]
	if ok && a.rng.IntN(2) == 0 {
		a.note(c, "was copied before it kept shards")
	} else {
		old = c.copy()
		a.note(c, "is copied")
	}
	a.pause(3 * time.Second)
	if a.rng.IntN(2) == 0 {
		c.shut()
		c.start()
		a.note(c, "was started again")
		a.pause(5 * time.Second)
	}
	a.note(c, a.end(c), kind)
	if err := os.RemoveAll(c.dir); err != nil {
		a.t.Fatal(err)
	}
	c.dir = old
}

// end stops a node, either in an orderly way or by killing it.
func (a *amnesia) end(c *clusterNode) string {
	if a.rng.IntN(2) == 0 {
		c.shut()
		return "is stopped"
	}
	c.kill()
	return "is killed"
}

func (a *amnesia) note(c *clusterNode, what ...string) {
	a.did = append(a.did, fmt.Sprint(time.Now().Format("04:05.000 "), c.address(), " ", strings.Join(what, " ")))
}

// still waits until all members of each group have applied the same entries and are idle, and
// returns the groups. A new leader may have written the last entry by itself.
func (a *amnesia) still() [][]member {
	for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		synctest.Wait()
		groups, missing := a.groups()
		for _, members := range groups {
			for _, m := range members {
				if at, first := m.Group.Index(), members[0].Group.Index(); at != first {
					missing = fmt.Sprintf("%s stays at %d in the log, and %s at %d", m.name, at, members[0].name, first)
				}
			}
		}
		if missing == "" {
			return groups
		}
		if time.Since(begun) > healTimeout {
			a.t.Fatal(missing)
		}
	}
}

// check compares the members of each group with each other, and looks for the acknowledged writes.
func (a *amnesia) check() {
	var all strings.Builder
	for _, members := range a.still() {
		all.WriteString(a.compare(members))
	}
	lost := 0
	for i := range a.acknowledged {
		if !strings.Contains(all.String(), string(numberedPayload(i))) {
			lost++
		}
	}
	a.tally.add("acknowledged writes", len(a.acknowledged))
	a.tally.add("acknowledged writes lost", lost)
	if lost > 0 {
		a.t.Errorf("%d of %d acknowledged writes are lost", lost, len(a.acknowledged))
	}
}

// compare checks that the members of a group have the same intact data, and returns these data.
func (a *amnesia) compare(members []member) (first string) {
	differing := 0
	for i, m := range members {
		content, err := dumpStore(m.Store)
		if err != nil {
			a.t.Fatal(m.name, err)
		}
		if i == 0 {
			first = content
		} else if content != first {
			differing++
			a.t.Errorf("%s differs from %s: %s", m.name, members[0].name, firstDifference(content, first))
		}
		if r, err := m.Store.Verify(a.t.Context(), nil); err != nil || r.ProblemCount > 0 {
			a.t.Errorf("%s: %+v, %v", m.name, r, err)
		}
	}
	a.tally.add("replicas compared", len(members))
	a.tally.add("replicas that differ", differing)
	return first
}

// firstDifference describes the first line that differs between two texts.
func firstDifference(text, other string) string {
	lines, others := strings.Split(text, "\n"), strings.Split(other, "\n")
	for i := range min(len(lines), len(others)) {
		if lines[i] != others[i] {
			return fmt.Sprintf("%q and %q", lines[i], others[i])
		}
	}
	return fmt.Sprintf("%d and %d lines", len(lines), len(others))
}

func dumpStore(s *storage.Store) (string, error) {
	var b bytes.Buffer
	index, logHash, err := s.LogHash()
	fmt.Fprintln(&b, index, logHash)
	err = errors.Join(err, s.ScanMeta(func(key string, value []byte) error {
		_, err := fmt.Fprintf(&b, "meta %s %x\n", key, value)
		return err
	}))
	err = errors.Join(err, s.ShardsWithRows(func(shard uint32) error {
		return errors.Join(s.ScanPoints(shard, nil, func(id api.PointID, row storage.PointRow) (bool, error) {
			_, err := fmt.Fprintf(&b, "point %d %s %d %s\n", shard, id, row.Slot, row.Payload)
			return true, err
		}), s.ScanVectors(storage.VectorSet{Shard: shard}, func(slot uint32, v []float32) error {
			_, err := fmt.Fprintf(&b, "vector %d %d %v\n", shard, slot, v)
			return err
		}))
	}))
	for table := byte('a'); table <= 'z'; table++ { // the scheduler's tables
		err = errors.Join(err, s.ScanRows(table, nil, func(key, row []byte) (bool, error) {
			_, err := fmt.Fprintf(&b, "row %c %x %s\n", table, key, row)
			return true, err
		}))
	}
	return b.String(), err
}

// TestAmnesia: whatever a minority of nodes loses, all nodes must end with the same data and every
// acknowledged write.
func TestAmnesia(t *testing.T) { testAmnesia(t, 2) }

// TestLongAmnesia is like TestAmnesia, but has more runs. CHAOS_RUNS sets their number.
func TestLongAmnesia(t *testing.T) {
	testutil.Long(t)
	testAmnesia(t, chaosRuns(t))
}

// chaosRuns returns the number of clusters for a long test. make chaos asks for many more.
func chaosRuns(t *testing.T) int {
	runs, err := strconv.Atoi(cmp.Or(os.Getenv("CHAOS_RUNS"), "3"))
	if err != nil {
		t.Fatal(err)
	}
	return runs
}

func testAmnesia(t *testing.T, runs int) {
	tallied(t, runs, func(t *testing.T, rng *rand.Rand, y *tally) (*amnesia, func()) {
		a := &amnesia{t: t, rng: rng, tally: y, acknowledged: map[uint64]bool{}}
		return a, a.run
	})
}

// tallied makes seeded runs and logs their tally. The function prepare returns the state of a run,
// and the function that makes the run.
func tallied(t *testing.T, runs int, prepare func(*testing.T, *rand.Rand, *tally) (*amnesia, func())) {
	y := &tally{counts: map[string]int{}}
	t.Cleanup(func() { t.Log(y) })
	seeded(t, runs, func(t *testing.T, rng *rand.Rand) {
		a, run := prepare(t, rng, y)
		defer func() {
			y.add("runs", 1)
			if a.hurt {
				y.add("runs with damage", 1)
			}
			if t.Failed() {
				y.add("runs failed", 1)
				t.Log(strings.Join(a.did, "\n"))
			}
		}()
		run()
	})
}
