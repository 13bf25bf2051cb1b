package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/server"
)

// parties are four nodes that do not trust each other.
type parties struct {
	t     *testing.T
	dir   string
	group ledger.Group
	nodes [4]*Node
}

func newParties(t *testing.T) *parties {
	t.Helper()
	p := &parties{t: t, dir: t.TempDir()}
	var lines strings.Builder
	for i := range p.nodes {
		key, err := ledger.CreateKey(p.key(i))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(&lines, ledger.Member{Address: testutil.Address(t), Key: key})
	}
	file := filepath.Join(p.dir, "members")
	if err := os.WriteFile(file, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	var err error
	if p.group, err = ledger.ReadMembers(file); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *parties) key(i int) string { return filepath.Join(p.dir, fmt.Sprintf("%d.key", i)) }

func (p *parties) config(i int) Config {
	p.t.Helper()
	key, err := ledger.ReadKey(p.key(i))
	if err != nil {
		p.t.Fatal(err)
	}
	return Config{DataDir: filepath.Join(p.dir, fmt.Sprint(i)), Logger: slog.New(slog.DiscardHandler),
		Ledger: &Ledger{Group: p.group, Key: key, RequestTimeout: time.Second},
		Fatal:  func(err error) { p.t.Errorf("member %d: %v", i, err) }}
}

func (p *parties) start(i int) {
	p.t.Helper()
	n, err := Open(p.config(i))
	if err != nil {
		p.t.Fatal(err)
	}
	p.nodes[i] = n
}

func (p *parties) stop(i int) {
	p.t.Helper()
	if n := p.nodes[i]; n != nil {
		p.nodes[i] = nil
		if err := n.Close(); err != nil {
			p.t.Error(err)
		}
	}
}

// write writes a point through a member and returns the write's place in the ledger.
func (p *parties) write(member int, id uint64) uint64 {
	p.t.Helper()
	results, err := p.nodes[member].Engine().Write(background, "c", []api.Operation{{Kind: api.OpUpsert,
		Points: []api.Point{{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1, float32(id)}),
			Payload: fmt.Appendf(nil, `{"by":%d}`, member)}}}}, api.WriteOptions{})
	if err != nil {
		p.t.Fatal(err)
	}
	return results[0].OperationID
}

// same waits until the members have count points, and checks that these are equal.
func (p *parties) same(count int, members ...int) {
	p.t.Helper()
	want := ""
	for _, i := range members {
		db := p.nodes[i].Engine()
		testutil.Eventually(p.t, fmt.Sprintf("member %d has %d points", i, count), func() bool {
			n, err := db.Count(background, "c", api.CountRequest{})
			return err == nil && n == count
		})
		page, err := db.Scroll(background, "c", api.ScrollRequest{Limit: 1000, Select: api.Selection{Payload: true, Vectors: true}})
		if err != nil {
			p.t.Fatal(err)
		}
		got := fmt.Sprintf("%+v", page.Points)
		if want == "" {
			want = got
		}
		if got != want {
			p.t.Errorf("member %d has\n%s, want\n%s", i, got, want)
		}
	}
}

// TestLedger writes through four members that do not trust each other, stops one, brings it back,
// and checks a proof.
func TestLedger(t *testing.T) {
	t.Parallel()
	p := newParties(t)
	for i := range p.nodes {
		p.start(i)
		defer p.stop(i)
	}
	if err := p.nodes[1].Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	for i := range p.nodes { // a member that lags does not have the collection yet
		testutil.Eventually(t, "the collection is everywhere", func() bool { return p.nodes[i].Engine().CollectionExists("c") })
	}
	var last uint64
	for id := range uint64(20) {
		last = p.write(int(id%4), id)
	}
	p.same(20, 0, 1, 2, 3)

	p.stop(0) // the primary
	for id := range uint64(40) {
		p.write(1+int(id%3), 20+id)
	}
	p.same(60, 1, 2, 3)
	testutil.Eventually(t, "the others miss member 0", func() bool {
		members := p.nodes[1].Ledger().Members()
		return !members[0].Alive && members[2].Alive && !members[0].Primary
	})
	p.start(0)
	p.same(60, 0, 1, 2, 3)
	p.write(0, 60)
	p.same(61, 0, 1, 2, 3)

	p.checkProof(last)
}

// checkProof checks the proof of the 20th write, which member 3 has made, and forges another one.
func (p *parties) checkProof(index uint64) {
	t := p.t
	t.Helper()
	proof, err := p.nodes[0].Ledger().Proof(index)
	if err != nil {
		t.Fatal(err)
	}
	proved, err := ledger.Verify(p.group, proof, index)
	if err != nil {
		t.Fatal(err)
	}
	text, err := Describe(proved.Command)
	if want := `point 19 {"by":3}`; err != nil || proved.Sender != 3 || len(proved.Signers) < 3 || !strings.Contains(text, want) {
		t.Errorf("member %d has sent %q, agreed by %v (%v), want %q by member 3", proved.Sender, text, proved.Signers, err, want)
	}
	at := strings.Index(string(proof), `{"by":3}`)
	proof[at+len(`{"by":`)] = '1'
	if _, err := ledger.Verify(p.group, proof, index); api.KindOf(err) != api.KindInvalid {
		t.Errorf("a forged proof: %v", err)
	}
}

// TestProofsOfRequests checks that the answer to each kind of write names entries whose proofs show
// the whole write.
func TestProofsOfRequests(t *testing.T) {
	t.Parallel()
	p := newParties(t)
	for i := range p.nodes {
		p.start(i)
		defer p.stop(i)
	}
	n := p.nodes[1]
	r := &exampleRunner{t: t, url: "http://" + listen(t, server.New(n.Engine(), HTTPOptions(n)))}
	type answer struct {
		Result  json.RawMessage
		Entries []uint64 `json:"ledger_entries"`
	}
	f := func(request, key, body string, want ...string) (a answer) {
		t.Helper()
		e := pageExample{header: http.Header{"Connection": {"close"}}, body: body}
		e.method, e.path, _ = strings.Cut(request, " ")
		if key != "" {
			e.header.Set("Idempotency-Key", key)
		}
		status, text, _ := r.send(&e)
		if err := json.Unmarshal(text, &a); err != nil || status != http.StatusOK {
			t.Fatalf("%s: %d %s", request, status, text)
		}
		proved := ""
		for _, index := range a.Entries {
			proved += p.describe(1, index) + "\n"
		}
		for _, w := range want {
			if !strings.Contains(proved, w) {
				t.Errorf("%s: the proofs of %v lack %q:\n%.2000s", request, a.Entries, w, proved)
			}
		}
		var update struct {
			ID *uint64 `json:"operation_id"`
		}
		if json.Unmarshal(a.Result, &update) == nil && update.ID != nil && !slices.Contains(a.Entries, *update.ID) {
			t.Errorf("%s: operation_id %d is none of %v", request, *update.ID, a.Entries)
		}
		return a
	}
	f("PUT /collections/c", "", `{"vectors": {"size": 1, "distance": "Dot"}, "shard_number": 3}`, `create collection {"name":"c"`)
	if a := f("GET /ledger/collections", "", ""); string(a.Result) != `{"1":"c"}` || a.Entries != nil {
		t.Errorf("the collections are %s, with the entries %v", a.Result, a.Entries)
	}
	const four = `{"batch": {"ids": [1, 2, 3, 4], "vectors": [[1], [2], [3], [4]]}}`
	first := f("PUT /collections/c/points", "k", four, "of collection 1", "point 1 ", "point 2 ", "point 3 ", "point 4 ")
	if again := f("PUT /collections/c/points", "k", four); !reflect.DeepEqual(again, first) {
		t.Errorf("the repeated request got %s and %v, the first one %s and %v", again.Result, again.Entries, first.Result, first.Entries)
	}
	const nothing = `{"filter": {"must": [{"key": "a", "match": {"value": 1}}]}}`
	f("POST /collections/c/points/delete", "", nothing, "delete\n  only points that match", "no points")
	f("POST /collections/c/points/delete", "l", nothing, "delete\n  only points that match", "no points")
	f("POST /collections/c/points/batch", "", `{"operations": [{"delete": {"points": [1]}}, {"clear_payload": {"filter": {"must": [{"has_id": [2]}]}}}]}`,
		"delete\n  points [1]", "clear payload", "points [2]")
	const memories = `{"memories": [{"id": 7, "text": "likes tea", "vector": [1]}]}`
	f("PUT /collections/c/memories", "", memories, "likes tea")
	f("POST /collections/c/memories/delete", "", `{"ids": [7]}`, "delete", "points [7]")

	f("PUT /collections/d", "", `{"vectors": {"size": 1, "distance": "Dot"}}`)
	first = f("PUT /collections/d/memories", "m", memories, "likes tea")
	if again := f("PUT /collections/d/memories", "m", memories, "likes tea"); !bytes.Equal(again.Result, first.Result) {
		t.Errorf("the repeated request got %s, the first one %s", again.Result, first.Result)
	}
	ids := strings.ReplaceAll(fmt.Sprint(rand.Perm(api.MaxBatchPoints+1)), " ", ",")
	if a := f("POST /collections/d/points/delete", "", `{"points": `+ids+`}`); len(a.Entries) != 2 {
		t.Errorf("an operation in two parts has the entries %v", a.Entries)
	}
}

// describe checks a member's proof of an entry, and returns the description of the command.
func (p *parties) describe(member int, index uint64) string {
	p.t.Helper()
	proof, err := p.nodes[member].Ledger().Proof(index)
	if err != nil {
		p.t.Fatal(err)
	}
	proved, err := ledger.Verify(p.group, proof, index)
	if err != nil {
		p.t.Fatal(err)
	}
	text, err := Describe(proved.Command)
	if err != nil {
		p.t.Fatal(err)
	}
	return text
}

// TestLedgerDirectories checks that a data directory of another kind is refused and not changed.
func TestLedgerDirectories(t *testing.T) {
	t.Parallel()
	p := newParties(t)
	refuse := func(c Config, want string) {
		t.Helper()
		before := files(t, c.DataDir)
		n, err := Open(c)
		if err == nil {
			err = n.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if after := files(t, c.DataDir); after != before {
			t.Errorf("%s: the files were\n%s, and are\n%s", want, before, after)
		}
	}
	alone := Config{DataDir: p.config(0).DataDir, Logger: slog.New(slog.DiscardHandler)}
	n, err := Open(alone)
	if err == nil {
		err = n.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	refuse(p.config(0), "has data that the other members lack")

	p.start(1)
	if tasks := p.nodes[1].Scheduler(); tasks != nil {
		t.Error("a ledger has tasks")
	}
	p.stop(1)
	alone.DataDir = p.config(1).DataDir
	refuse(alone, "start it with --consensus byzantine")
	other := p.config(1)
	other.Ledger.Members = append(other.Ledger.Members[1:4:4], other.Ledger.Members[0])
	refuse(other, "belongs to a ledger with other members")
}

// files lists the files in a directory.
func files(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		fmt.Fprintln(&b, path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// TestFastConsensusSwitch switches the fast path of a ledger off. The proofs of later writes show
// that the members have taken the slow path. Each member has a flag of its own, also after a
// restart.
func TestFastConsensusSwitch(t *testing.T) {
	t.Parallel()
	p := newParties(t)
	for i := range p.nodes {
		p.start(i)
		defer p.stop(i)
	}
	if err := p.nodes[0].Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	last := uint64(0)
	// fast writes a point, and reports whether all members had to sign its proof. On the slow path,
	// three of four are enough.
	fast := func() bool {
		last++
		index := p.write(0, last)
		proof, err := p.nodes[0].Ledger().Proof(index)
		if err != nil {
			t.Fatal(err)
		}
		proved, err := ledger.Verify(p.group, proof, index)
		if err != nil {
			t.Fatal(err)
		}
		return len(proved.Signers) == len(p.nodes)
	}
	// After a vote that came late, the members take the slow path for a while.
	testutil.Eventually(t, "a write on the fast path", fast)
	for _, n := range p.nodes {
		putFlag(t, n, api.FlagFastConsensus, `{"variants": {"off": false}, "default_variant": "off"}`)
	}
	for range 20 {
		if fast() {
			t.Fatal("a write took the fast path although the flag is off")
		}
	}
	if _, err := p.nodes[1].Flags().Delete(background, api.FlagFastConsensus, "ann", nil); err != nil {
		t.Fatal(err)
	}
	p.stop(0)
	p.start(0)
	if !p.nodes[0].Flags().Has(api.FlagFastConsensus) || p.nodes[1].Flags().Has(api.FlagFastConsensus) {
		t.Error("a member has not the flags that its own operator has put")
	}
	flag := api.Flag{Variants: map[string]json.RawMessage{"a": []byte("1")}, DefaultVariant: "a"}
	if _, err := p.nodes[0].Flags().Put(background, "f", flag, "ann", nil); api.KindOf(err) != api.KindUnsupported {
		t.Errorf("a flag for other programs: %v", err)
	}
}

// TestOlderLedgerIsRefused starts a member whose directory is from before ledgers had a version.
func TestOlderLedgerIsRefused(t *testing.T) {
	p := newParties(t)
	c, identity := p.config(0), p.group.Identity()
	if err := durable.WriteFile(durable.OS, filepath.Join(c.DataDir, ledgerDir, membersFile), identity[:len(identity)-1]); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(c); api.KindOf(err) != api.KindUnsupported || !strings.Contains(err.Error(), "vectord export") {
		t.Errorf("got %v", err)
	}
}
