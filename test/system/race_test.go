package system

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/storage/storagetest"
	"github.com/vectord/vectord/test/testserver"
)

// A call that reads, decides and then proposes goes wrong only if another call takes effect between
// its read and its command. That gap is short on an idle server. So many trials run at once on a
// slow disk: the log is always busy, and a command waits while the other call reads.
const (
	trialsAtOnce = 24
	diskLatency  = 2 * time.Millisecond

	// A costly scene divides the rounds and the trials at once by these numbers.
	costlyRoundsDivisor = 10
	costlyTrialsDivisor = 6

	webhookURL  = "https://hooks.invalid/"
	poolProgram = "/bin/sh"
)

// TestSettingsRace makes each pair of calls of each scene at the same time. Both responses and the
// state afterwards must match one of the two orders.
func TestSettingsRace(t *testing.T) {
	t.Parallel()
	const rounds = 2
	t.Run("single", func(t *testing.T) { raceScenes(t, onSingle, startSingle(t), rounds) })
	t.Run("library", func(t *testing.T) { raceScenes(t, onLibrary, openLibrary(t), 5*rounds) })
}

// TestLongSettingsRace has more rounds, and also a cluster. RACE_ROUNDS sets the rounds of each
// pair, and -run selects scenes, such as TestLongSettingsRace//queue.
func TestLongSettingsRace(t *testing.T) {
	testutil.Long(t)
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv("RACE_ROUNDS"), "10"))
	testutil.Must(t, err)

	t.Run("single", func(t *testing.T) { raceScenes(t, onSingle, startSingle(t), rounds) })
	t.Run("library", func(t *testing.T) { raceScenes(t, onLibrary, openLibrary(t), rounds) })
	t.Run("cluster", func(t *testing.T) { raceScenes(t, onCluster, overHTTP(t, startCluster(t)...), rounds) })
}

// TestAllSettingsAreRaced fails for a route that may change settings, and is neither in a scene nor
// in unraced. Routes that need only the permission to write change data.
func TestAllSettingsAreRaced(t *testing.T) {
	response, err := http.Get(testserver.Start(t, daemon.Config{}).URL() + "/openapi.json")
	testutil.Must(t, err)
	defer response.Body.Close()
	var description struct {
		Paths map[string]map[string]struct{ Description string }
	}
	testutil.Must(t, json.NewDecoder(response.Body).Decode(&description))

	raced := map[string]bool{}
	for _, s := range scenes {
		for _, call := range s.calls {
			r := parseCall(call)
			path, _, _ := strings.Cut(r.path, "?")
			raced[r.method+" "+path] = true
		}
	}

	unused := maps.Clone(unraced)
	privileged := regexp.MustCompile(`permission (maintain|manage)`)
	for path, operations := range description.Paths {
		for method, operation := range operations {
			route := strings.ToUpper(method) + " " + path
			if method == "get" || raced[route] || !privileged.MatchString(operation.Description) {
				continue
			}
			if unraced[route] == "" {
				t.Errorf("%s is in no scene: add a call, or give the reason in unraced", route)
			}
			delete(unused, route)
		}
	}
	for route := range unused {
		t.Errorf("%s needs no entry in unraced", route)
	}
}

// A caller makes a call of a scene for the trial with this name, and returns the result without
// the parts that differ between trials. Any goroutine may call it.
type caller func(ctx context.Context, call, name string) (result string, ok bool)

// raceScenes races the calls of all scenes that are for this kind of server.
func raceScenes(t *testing.T, on setup, do caller, rounds int) {
	for _, s := range scenes {
		if s.on&on != 0 {
			t.Run(s.name, func(t *testing.T) { raceScene(t, &s, do, rounds) })
		}
	}
}

// raceScene races each pair of calls, a call with itself too.
func raceScene(t *testing.T, s *scene, do caller, rounds int) {
	atOnce := trialsAtOnce
	if s.costly {
		rounds = max(rounds/costlyRoundsDivisor, 2)
		atOnce /= costlyTrialsDivisor
	}

	var pairs []*pair
	for i, first := range s.calls {
		for _, second := range s.calls[i:] {
			pairs = append(pairs, &pair{t: t, scene: s, do: do, calls: [2]string{first, second}})
		}
	}

	inParallel(len(pairs), atOnce, func(i int) { pairs[i].findOrders() })
	inParallel(len(pairs)*rounds, atOnce, func(i int) { pairs[i/rounds].race(i % 2) })
	for _, p := range pairs {
		if len(p.wrong) > 0 {
			t.Errorf("%d of %d rounds end like neither order\nA: %s\nB: %s\n\nat once:\n%s\n\nA, B:\n%s\n\nB, A:\n%s",
				len(p.wrong), rounds, p.calls[0], p.calls[1], p.wrong[0], p.orders[0], p.orders[1])
		}
	}
}

// inParallel calls f with the numbers from 0 to n-1, in several goroutines.
func inParallel(n, goroutines int, f func(i int)) {
	numbers := make(chan int)
	var running sync.WaitGroup
	for range goroutines {
		running.Go(func() {
			for i := range numbers {
				f(i)
			}
		})
	}

	for i := range n {
		numbers <- i
	}
	close(numbers)
	running.Wait()
}

// pair is two calls of a scene.
type pair struct {
	t      *testing.T
	scene  *scene
	do     caller
	calls  [2]string
	orders [2]string // the result of a trial, by the call that comes first

	mu    sync.Mutex // guards wrong
	wrong []string   // the results of races that are not in orders
}

// findOrders makes the calls one after the other, in both orders.
func (p *pair) findOrders() {
	for first := range p.orders {
		p.orders[first] = p.trial(func(call func(i int)) {
			call(first)
			call(1 - first)
		})
	}
}

// race makes both calls at once. The goroutine of the call with the index first starts first.
func (p *pair) race(first int) {
	result := p.trial(func(call func(i int)) {
		start := make(chan struct{})
		var both sync.WaitGroup
		for _, i := range []int{first, 1 - first} {
			both.Go(func() {
				<-start
				call(i)
			})
		}
		close(start)
		both.Wait()
	})

	if !slices.Contains(p.orders[:], result) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.wrong = append(p.wrong, result)
	}
}

// trials counts the trials, to give each a name.
var trials atomic.Int64

// trial makes the state of the scene under a new name, and lets run make the two calls. It returns
// their responses and the state afterwards.
func (p *pair) trial(run func(call func(i int))) string {
	ctx := p.t.Context()
	name := fmt.Sprintf("trial%07d", trials.Add(1))
	for _, call := range p.scene.given {
		if result, ok := p.do(ctx, call, name); !ok {
			p.t.Errorf("%s: %s", call, result)
		}
	}

	results := []string{"A: ", "B: "}
	run(func(i int) {
		result, _ := p.do(ctx, p.calls[i], name)
		results[i] += result
	})

	for _, call := range p.scene.reads {
		result, _ := p.do(ctx, call, name)
		results = append(results, call+": "+result)
	}
	for _, call := range p.scene.cleanup {
		p.do(ctx, call, name)
	}
	return strings.ReplaceAll(strings.Join(results, "\n"), name, "NAME")
}

// startSingle starts a server on a slow disk.
func startSingle(t *testing.T) caller {
	slowDisk := storagetest.Failing(func() error {
		time.Sleep(diskLatency)
		return nil
	})
	config := node.Config{FS: slowDisk, WebhookURLs: []string{webhookURL}, AllowExec: []string{poolProgram}}
	return overHTTP(t, testserver.Start(t, daemon.Config{Node: config}).URL())
}

// startCluster starts three nodes, and returns their URLs.
func startCluster(t *testing.T) (urls []string) {
	var members []string
	for range 3 {
		url, member := startMember(t, members)
		urls = append(urls, url)
		members = append(members, member)
	}

	for _, url := range urls {
		testutil.Eventually(t, "the node to be ready", func() bool {
			status, _, err := parseCall("GET /readyz").send(t.Context(), http.DefaultClient, url)
			return err == nil && status == http.StatusOK
		})
	}
	return urls
}

// startMember starts a node that joins these members, and returns its URL and its address for other
// nodes. It uses daemon.Run, because a new node opens again once it has got the cluster's state.
func startMember(t *testing.T, members []string) (url, member string) {
	// On a busy machine, an election may take longer than a server usually waits.
	cluster := &node.Cluster{Listen: testutil.Address(t), Join: members,
		Security: transport.Security{Insecure: true}, LeaderWait: testutil.Timeout}
	config := daemon.Config{HTTP: testutil.Address(t), Node: node.Config{DataDir: t.TempDir(), Cluster: cluster,
		WebhookURLs: []string{webhookURL}, Logger: slog.New(slog.DiscardHandler)}}

	ended := make(chan error, 1)
	go func() { ended <- daemon.Run(t.Context(), config, func() {}) }()
	t.Cleanup(func() { testutil.Must(t, <-ended) })
	return "http://" + config.HTTP, cluster.Listen
}

// openLibrary opens a database in this process.
func openLibrary(t *testing.T) caller {
	db, err := vectord.Open(t.TempDir(), nil)
	testutil.Must(t, err)
	t.Cleanup(func() { testutil.Must(t, db.Close()) })

	return func(ctx context.Context, call, name string) (string, bool) {
		o := libraryCalls[call](ctx, db, name)
		if o.err != nil {
			return showError(o.err), false
		}
		return show(reflect.ValueOf(o.results)), true
	}
}

// httpCall is a call of a scene, divided into its parts.
type httpCall struct{ method, path, header, body string }

func parseCall(call string) (c httpCall) {
	head, body, hasBody := strings.Cut(call, " {")
	if hasBody {
		c.body = "{" + body
	}
	c.method, head, _ = strings.Cut(head, " ")
	c.path, c.header, _ = strings.Cut(head, " ")
	return c
}

var wordInBraces = regexp.MustCompile(`\{[a-z]+\}`)

// overHTTP returns a caller that sends its calls to the servers in turn.
func overHTTP(t *testing.T, urls ...string) caller {
	client := &http.Client{Timeout: testutil.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 2 * trialsAtOnce}}
	t.Cleanup(client.CloseIdleConnections)

	var sent atomic.Int64
	return func(ctx context.Context, call, name string) (string, bool) {
		url := urls[int(sent.Add(1))%len(urls)]
		status, body, err := parseCall(wordInBraces.ReplaceAllString(call, name)).send(ctx, client, url)
		if err != nil {
			t.Errorf("%s: %v", call, err)
			return err.Error(), false
		}

		// A malformed call would fail in both orders and in the race, and so test nothing.
		if strings.Contains(body, "Format error") {
			t.Errorf("%s: %s", call, body)
		}
		if status >= http.StatusInternalServerError {
			return fmt.Sprint(status, " ", body), false
		}
		return fmt.Sprint(status, " ", stableJSON(body, name)), status == http.StatusOK
	}
}

func (c httpCall) send(ctx context.Context, client *http.Client, url string) (status int, body string, err error) {
	request, err := http.NewRequestWithContext(ctx, c.method, url+c.path, strings.NewReader(c.body))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Content-Type", "application/json")
	if key, value, ok := strings.Cut(c.header, ":"); ok {
		request.Header.Set(key, value)
	}

	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// unstableKeys are the fields of responses that differ between trials, or that background work
// changes. An error counts by its status and its code, not by its text.
var unstableKeys = []string{
	"time", "error", "operation_id", "version", "optimizer_status", "indexed_vectors_count", "without_text",
	"ready", "starting", "stopping", "warming", "peers",
}

// unstableValue matches times of this century, and the colors of a collection's status.
var unstableValue = regexp.MustCompile(`^(20\d\d-\d\d-\d\dT.*|green|yellow|red)$`)

// stableJSON returns a response without its unstable parts, and without list items that belong to
// other trials than the one with this name.
func stableJSON(body, name string) string {
	var value any
	if json.Unmarshal([]byte(body), &value) != nil {
		return body
	}
	text, err := json.Marshal(stable(value, name))
	if err != nil {
		return body
	}
	return string(text)
}

func stable(value any, name string) any {
	switch v := value.(type) {
	case string:
		if unstableValue.MatchString(v) {
			return "*"
		}
	case map[string]any:
		for _, key := range unstableKeys {
			delete(v, key)
		}
		for key, field := range v {
			v[key] = stable(field, name)
		}
	case []any:
		own := []any{}
		for _, item := range v {
			if !ofOtherTrial(item, name) {
				own = append(own, stable(item, name))
			}
		}
		return own
	}
	return value
}

func ofOtherTrial(item any, name string) bool {
	fields, _ := item.(map[string]any)
	itemName, _ := fields["name"].(string)
	return strings.HasPrefix(itemName, "trial") && !strings.HasPrefix(itemName, name)
}
