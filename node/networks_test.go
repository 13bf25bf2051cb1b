package node

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

// The tests of this file run clusters over slow and broken links. All their durations are in
// virtual time, so they depend only on the network.

// A host is a node with its HTTP server.
type host struct {
	*clusterNode
	client *http.Client
}

// newHosts returns a cluster, its leader first. It has the collection "plain", and the collection
// "spread", whose shards have a copy on three nodes and are led by all nodes.
func newHosts(t *testing.T, n int) []host {
	nodes := newTestCluster(t, n)
	leader := slices.Index(nodes, leaderOf(t, nodes))
	nodes[0], nodes[leader] = nodes[leader], nodes[0]

	var hosts []host
	for _, c := range nodes {
		hosts = append(hosts, host{c, serveInMemory(t, c.get())})
	}

	hosts[0].must("PUT", "/collections/plain", `{"vectors": {"size": 2, "distance": "Dot"}}`)
	testutil.Must(t, hosts[0].get().Engine().CreateCollection(t.Context(), "spread", placedConfig(n, 3)))
	placement, err := hosts[0].get().Engine().Placement("spread")
	testutil.Must(t, err)
	for _, p := range placement {
		testutil.Eventually(t, "the planned leader of a shard", leadsShard(p, numbered(t, nodes, p.Nodes[0])))
	}
	testutil.Eventually(t, "a healthy cluster", func() bool {
		h, err := hosts[0].get().Membership().Health(t.Context())
		return err == nil && h.Healthy
	})
	for _, h := range hosts {
		testutil.Eventually(t, "a node that serves", func() bool { return h.send("GET", "/servingz", "")[0] == '2' })
	}
	return hosts
}

// serveInMemory returns a client of the HTTP server of a node. Their link has no faults.
func serveInMemory(t *testing.T, n *Node) *http.Client {
	s, _ := NewServers(n, "", 0)
	direct := newMemoryNetwork(rand.New(rand.NewPCG(0, 0)))
	direct.setRoundTrip(0)

	pool := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		there, back := newStream(direct, link{}), newStream(direct, link{})
		address := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
		go s.ServeConn(&memoryConn{in: there, out: back, local: address, remote: address})
		return &memoryConn{in: back, out: there, local: address, remote: address}, nil
	}}
	t.Cleanup(func() {
		pool.CloseIdleConnections()
		testutil.Must(t, s.Shutdown(context.Background()))
	})
	return &http.Client{Transport: pool}
}

const hostURL = "http://localhost"

// send returns the status and the body of the response.
func (h host) send(method, path, body string) string {
	return sendPlain(h.t, h.client, "", method, hostURL+path, body)
}

func (h host) must(method, path, body string) string {
	h.t.Helper()
	response := h.send(method, path, body)
	if response[0] != '2' {
		h.t.Fatalf("%s %s: %s", method, path, response)
	}
	return response
}

func (h host) station() *station { return h.now.station }

// pointsBody returns the body of a write of the points from first to last.
func pointsBody(first, last int) string {
	var all []string
	for id := first; id <= last; id++ {
		all = append(all, fmt.Sprintf(`{"id": %d, "vector": [1, 2]}`, id))
	}
	return `{"points": [` + strings.Join(all, ",") + `]}`
}

const anySearch = `{"query": [1, 0]}`

// TestRoundTrips counts how often a request waits for the network.
func TestRoundTrips(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		const roundTrip = 40 * time.Millisecond
		hosts[0].net.setRoundTrip(roundTrip)
		leader, follower := hosts[0], hosts[1]

		// Each client sends 20 requests, and the first half warms up.
		f := func(at host, clients int, method, path string, body func(i int) string, want float64) {
			t.Helper()
			var all sync.WaitGroup
			for client := range clients {
				all.Go(func() {
					time.Sleep(time.Duration(client) * roundTrip / time.Duration(clients))
					var begin time.Time
					for i := range 20 {
						if i == 10 {
							begin = time.Now()
						}
						at.must(method, path, body(100*client+i))
					}
					if got := float64(time.Since(begin)) / float64(10*roundTrip); got > want+0.1 {
						t.Errorf("%s by %d clients: %.2f round trips, want %v", path, clients, got, want)
					}
				})
			}
			all.Wait()
		}
		point := func(i int) string { return pointsBody(i, i) }
		memory := func(i int) string { return fmt.Sprintf(`{"memories": [{"text": "%d", "vector": [1, %d]}]}`, i, i) }
		search := func(int) string { return anySearch }

		leader.must("PUT", "/collections/notes", `{"vectors": {"size": 2, "distance": "Euclid"}}`)
		time.Sleep(5 * time.Second) // the leaders measure the round trip
		for _, clients := range []int{1, 16} {
			f(leader, clients, "PUT", "/collections/plain/points?wait=true", point, 1)
			f(follower, clients, "PUT", "/collections/plain/points?wait=true", point, 2)
		}
		begin := time.Now()
		follower.sendKeyed("key", "/collections/plain/points/batch", `{"operations": [{"upsert": `+pointsBody(1, 100)+`}]}`)
		if took := time.Since(begin); took > 2*roundTrip+roundTrip/10 {
			t.Errorf("a write with an idempotency key took %v, want two round trips", took)
		}
		f(leader, 1, "PUT", "/collections/notes/memories", memory, 1)
		f(follower, 1, "PUT", "/collections/notes/memories", memory, 2)
		for _, at := range []host{leader, follower} {
			f(at, 1, "PUT", "/collections/spread/points?wait=true", func(int) string { return pointsBody(1, 30) }, 2)
			f(at, 1, "POST", "/collections/spread/points/query", search, 1)
			f(at, 1, "POST", "/collections/plain/points/query", search, 1)
		}
	})
}

// TestRequestsSeeEarlierChanges changes something at the leader, and at once sends a request to a
// follower that hears of the change much later.
func TestRequestsSeeEarlierChanges(t *testing.T) {
	for _, name := range []string{"plain", "spread"} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) { seeEarlierChanges(t, name) })
		})
	}
}

func seeEarlierChanges(t *testing.T, name string) {
	hosts := newHosts(t, 3)
	leader, late := hosts[0], hosts[1]
	leader.net.impair(leader.station(), late.station(), fault{delay: 150 * time.Millisecond})

	change := func(method, path, body string) {
		t.Helper()
		time.Sleep(time.Second) // the follower gets everything before this change
		leader.must(method, path, body)
	}
	f := func(at host, method, path, body, want string) {
		t.Helper()
		if got := at.send(method, path, body); !strings.Contains(got, want) {
			t.Errorf("%s %s: got %s, want %s", method, path, got, want)
		}
	}
	alias := func(collection string) string {
		return `{"actions": [{"create_alias": {"alias_name": "a", "collection_name": "` + collection + `"}}]}`
	}
	c, ok := "/collections/"+name, "200 "

	change("PUT", "/collections/new", `{"vectors": {"size": 2, "distance": "Dot"}}`)
	f(late, "PUT", "/collections/new/points", pointsBody(7, 7), ok)

	change("POST", "/collections/aliases", alias(name))
	f(late, "PUT", "/collections/a/points", pointsBody(1, 6), ok)
	change("POST", "/collections/aliases", alias("new"))
	f(late, "PUT", "/collections/a/points", pointsBody(8, 20), ok)
	f(leader, "POST", c+"/points/count", `{}`, `"count":6`)
	f(leader, "POST", "/collections/new/points/count", `{}`, `"count":14`)

	change("POST", "/collections/aliases", alias(name))
	change("POST", "/collections/aliases", alias("new"))
	f(late, "POST", "/collections/a/points/query", anySearch, `"id":7`)

	change("PUT", "/collections/new/points", pointsBody(99, 99))
	f(late, "POST", c+"/points/query", `{"query": 99, "lookup_from": {"collection": "new"}}`, ok)

	change("PUT", c+"/points", pointsBody(30, 30))
	f(late, "POST", c+"/points/payload", `{"points": [30], "payload": {"a": 1}}`, ok)
	change("PUT", c+"/points", pointsBody(31, 31))
	f(late, "POST", c+"/points/delete", `{"filter": {"must": [{"has_id": [31]}]}}`, ok)
	f(leader, "POST", c+"/points/count", `{}`, `"count":7`)

	leader.must("PUT", c+"/index", `{"field_name": "tenant", "field_schema": {"type": "keyword", "is_tenant": true}}`)
	change("PUT", "/tenants/t/quota", `{"points": 1}`)
	f(late, "PUT", c+":t/points", `{"batch": {"vectors": [[1, 2], [3, 4]],
		"ids": ["0b0e7a52-6b1c-4f0e-9a57-3c1f0d8e2a41", "7d4c1e90-52a3-4b6f-8e1d-9f2a6c3b5d07"]}}`, "quota")

	change("PATCH", c, `{"strict_mode_config": {"enabled": true, "upsert_max_batchsize": 2}}`)
	f(late, "PUT", c+"/points", pointsBody(40, 46), "400 ")

	for _, route := range []string{"/events", "/stream", "/run/stream"} {
		time.Sleep(time.Second)
		submitted, err := leader.get().Scheduler().Tasks().Submit(t.Context(), "q", []api.NewTask{{}})
		testutil.Must(t, err)
		if status := late.statusOf("GET", "/tasks/"+submitted[0].TaskID.String()+route, "", nil); status != http.StatusOK {
			t.Errorf("%s of a new task: got %d, want 200", route, status)
		}
	}

	change("DELETE", c, "")
	f(late, "PUT", c+"/points", pointsBody(1, 2), "404 ")
}

// TestRepetitionAtLateFollower repeats a write at a follower that has not heard of the first
// attempt. If the filter of the batch ran again, it would delete the new points.
func TestRepetitionAtLateFollower(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		leader, late := hosts[0], hosts[1]
		leader.net.impair(leader.station(), late.station(), fault{delay: 150 * time.Millisecond})

		const deleteAll = `{"delete": {"filter": {}}}`
		batch := func(operations ...string) string { return `{"operations": [` + strings.Join(operations, ",") + `]}` }
		f := func(c, key, first, between, want string) {
			t.Helper()
			time.Sleep(time.Second) // the follower gets everything before the first attempt
			leader.sendKeyed(key, c+"/points/batch", first)
			if between != "" {
				leader.must("POST", c+"/points/batch", between)
			}

			late.sendKeyed(key, c+"/points/batch", first)
			if got := leader.must("POST", c+"/points/count", `{}`); !strings.Contains(got, want) {
				t.Errorf("%s, %s: got %s, want %s", c, key, got, want)
			}
		}
		for _, c := range []string{"/collections/plain", "/collections/spread"} {
			f(c, "replace", batch(deleteAll, `{"upsert": `+pointsBody(1, 2)+`}`), "", `"count":2`)
			f(c, "one", batch(`{"upsert": `+pointsBody(3, 3)+`}`), batch(`{"delete": {"points": [3]}}`), `"count":2`)
		}
	})
}

// TestConcurrentAttempts repeats a batch while its first attempt still runs, as an impatient client
// does. However the two overlap, each operation must take effect once.
func TestConcurrentAttempts(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		hosts[0].must("PUT", "/collections/sharded", `{"vectors": {"size": 2, "distance": "Dot"}, "shard_number": 2}`)
		hosts[0].net.setRoundTrip(40 * time.Millisecond)

		f := func(name, operations string, want int) {
			t.Helper()
			batch := `{"operations": [` + operations + `]}`
			for _, c := range []string{"/collections/plain", "/collections/sharded", "/collections/spread"} {
				for _, later := range []time.Duration{0, 40, 80, 150, 200} {
					hosts[0].must("POST", c+"/points/delete?wait=true", `{"filter": {}}`)
					hosts[0].must("PUT", c+"/points?wait=true", pointsBody(1, 1))

					var first sync.WaitGroup
					key := fmt.Sprint(name, later)
					first.Go(func() { hosts[0].sendKeyed(key, c+"/points/batch?wait=true", batch) })
					time.Sleep(later * time.Millisecond)
					hosts[1].sendKeyed(key, c+"/points/batch?wait=true", batch)
					first.Wait()

					if got := hosts[0].must("POST", c+"/points/count", `{}`); !strings.Contains(got, fmt.Sprintf(`"count":%d}`, want)) {
						t.Errorf("%s in %s, again after %d ms: got %s, want %d points", name, c, later, got, want)
					}
				}
			}
		}
		upsert := func(first, last int) string { return `{"upsert": ` + pointsBody(first, last) + `}` }
		var ids []string
		for id := range api.MaxBatchPoints + 1 {
			ids = append(ids, fmt.Sprint(id))
		}

		f("filters", `{"delete": {"filter": {}}}, `+upsert(1, 9)+`, {"delete": {"filter": {"must": [{"has_id": [1]}]}}}, `+upsert(10, 11), 10)
		f("several commands", `{"delete": {"points": [`+strings.Join(ids, ",")+`]}}, `+upsert(1, 9), 9)
		f("a deleted point", `{"set_payload": {"points": [1], "payload": {"a": 1}}}, {"delete": {"points": [1]}}, `+
			upsert(2, 2)+", "+upsert(3, 3), 2)
	})
}

// TestAbandonedWriteUndoesNothing sends a write to a node that is cut off. The client gives up and
// writes something newer elsewhere, and then the node comes back.
func TestAbandonedWriteUndoesNothing(t *testing.T) {
	for role, name := range []string{"leader", "follower"} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				hosts := newHosts(t, 3)
				cut, other := hosts[role], hosts[2]
				point := func(value string) string {
					return `{"points": [{"id": 1, "vector": [1, 2], "payload": {"v": "` + value + `"}}]}`
				}

				cut.setLinks(hosts, fault{silent: true})
				abandon := http.Header{wire.AbandonHeader: {"4000"}, "Content-Type": {"application/json"}}
				var abandoned sync.WaitGroup
				abandoned.Go(func() { cut.statusOf("PUT", "/states/k", `"old"`, abandon) })
				abandoned.Go(func() { cut.statusOf("PUT", "/collections/plain/points", point("old"), abandon) })
				time.Sleep(4 * time.Second)

				other.must("PUT", "/states/k", `"new"`)
				other.must("PUT", "/collections/plain/points", point("new"))
				cut.setLinks(hosts, fault{})
				abandoned.Wait()
				time.Sleep(10 * time.Second)

				for _, path := range []string{"/states/k", "/collections/plain/points/1"} {
					if got := other.must("GET", path, ""); !strings.Contains(got, `"new"`) {
						t.Errorf("%s: got %s, want the new value", path, got)
					}
				}
			})
		})
	}
}

// TestAbandonedWriteEndsWithLeader cuts the leader off while it works on a write. The client goes
// on long before the time that it has named.
func TestAbandonedWriteEndsWithLeader(t *testing.T) {
	f := func(name string, at int, method, path, older, newer, read, want string) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				hosts := newHosts(t, 3)
				leader, other := hosts[0], hosts[2]
				leader.must("PUT", "/collections/notes", `{"vectors": {"size": 2, "distance": "Euclid"}}`)
				leader.must("PUT", "/collections/notes/memories", `{"memories": [{"id": 1, "text": "a", "vector": [1, 2]}]}`)
				leader.must(method, path, newer)
				leader.net.setRoundTrip(40 * time.Millisecond)
				time.Sleep(3 * time.Second)

				var abandoned sync.WaitGroup
				header := http.Header{wire.AbandonHeader: {"30000"}, "Content-Type": {"application/json"}}
				abandoned.Go(func() { hosts[at].statusOf(method, path, older, header) })
				time.Sleep([]time.Duration{35, 10}[at] * time.Millisecond)
				leader.setLinks(hosts, fault{silent: true})
				time.Sleep(3 * time.Second)

				other.must(method, path, newer)
				leader.setLinks(hosts, fault{})
				abandoned.Wait()
				time.Sleep(10 * time.Second)
				if got := other.must("GET", read, ""); !strings.Contains(got, want) {
					t.Errorf("got %s, want %s", got, want)
				}
			})
		})
	}
	f("forwarded", 1, "PUT", "/states/k", `"old"`, `"new"`, "/states/k", `"new"`)
	f("holding locks", 0, "POST", "/collections/notes/memories/pin", `{"ids": [1], "pinned": false}`,
		`{"ids": [1], "pinned": true}`, "/collections/notes/points/1", `"pinned":true`)
}

// TestAttemptTakesDetour sends writes that their clients may abandon to a node that nobody can
// call. Reads meanwhile change the node through which it reaches the leader.
func TestAttemptTakesDetour(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		deaf := hosts[1]
		deaf.net.impair(hosts[0].station(), deaf.station(), fault{silent: true})
		deaf.net.impair(hosts[2].station(), deaf.station(), fault{silent: true})
		time.Sleep(15 * time.Second)

		var clients sync.WaitGroup
		for range 4 {
			clients.Go(func() {
				for range 50 {
					header := http.Header{wire.AbandonHeader: {"30000"}, "Content-Type": {"application/json"}}
					if status := deaf.statusOf("PUT", "/states/k", `"a"`, header); status != http.StatusOK {
						t.Errorf("got status %d, want 200", status)
					}
				}
			})
		}
		for range 30 {
			deaf.must("GET", "/collections", "")
		}
		clients.Wait()
	})
}

// setLinks gives all links from and to a host the same fault.
func (h host) setLinks(others []host, f fault) {
	for _, other := range others {
		h.net.impair(h.station(), other.station(), f)
		h.net.impair(other.station(), h.station(), f)
	}
}

// statusOf sends a request with headers.
func (h host) statusOf(method, path, body string, header http.Header) int {
	h.t.Helper()
	request, err := http.NewRequest(method, hostURL+path, strings.NewReader(body))
	testutil.Must(h.t, err)
	request.Header = header

	response, err := h.client.Do(request)
	testutil.Must(h.t, err)
	defer response.Body.Close()
	return response.StatusCode
}

// sendKeyed posts a write with an idempotency key, which must succeed.
func (h host) sendKeyed(key, path, body string) {
	h.t.Helper()
	header := http.Header{"Idempotency-Key": {key}, "Content-Type": {"application/json"}}
	if status := h.statusOf("POST", path, body, header); status != http.StatusOK {
		h.t.Fatalf("POST %s: got %d, want 200", path, status)
	}
}

// TestServiceReturnsDuringFault breaks links for good, so that a majority stays connected.
func TestServiceReturnsDuringFault(t *testing.T) {
	// The function breakLinks returns the hosts that may stop serving.
	f := func(name string, nodes int, breakLinks func(n *memoryNetwork, h []host) []host) {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				hosts := newHosts(t, nodes)
				for _, h := range hosts {
					testutil.Must(t, h.serves())
				}

				excused := breakLinks(hosts[0].net, hosts)
				checkAllHosts(t, hosts, func(i int) bool { return slices.Contains(excused, hosts[i]) })
			})
		})
	}
	toAll := func(n *memoryNetwork, h []host, callee int, f fault) {
		for _, caller := range h {
			n.impair(caller.station(), h[callee].station(), f)
		}
	}
	fromAll := func(n *memoryNetwork, h []host, caller int, f fault) {
		for _, callee := range h {
			n.impair(h[caller].station(), callee.station(), f)
		}
	}
	silent := fault{silent: true}

	f("the leader accepts no connections", 3, func(n *memoryNetwork, h []host) []host {
		toAll(n, h, 0, silent)
		return h[:1]
	})
	f("the leader makes no connections", 3, func(n *memoryNetwork, h []host) []host {
		fromAll(n, h, 0, silent)
		return h[:1]
	})
	f("a follower accepts no connections", 3, func(n *memoryNetwork, h []host) []host {
		toAll(n, h, 1, silent)
		return h[1:2]
	})
	f("a follower makes no connections", 3, func(n *memoryNetwork, h []host) []host {
		fromAll(n, h, 1, silent)
		return h[1:2]
	})
	f("the link between the leader and a follower", 3, func(n *memoryNetwork, h []host) []host {
		n.sever(h[0].station(), h[1].station(), true)
		return nil
	})
	f("the link between the followers", 3, func(n *memoryNetwork, h []host) []host {
		n.sever(h[1].station(), h[2].station(), true)
		return nil
	})
	f("a follower cannot call the leader", 3, func(n *memoryNetwork, h []host) []host {
		n.impair(h[1].station(), h[0].station(), silent)
		return nil
	})
	f("the leader accepts no connections, and cannot call one follower", 3, func(n *memoryNetwork, h []host) []host {
		toAll(n, h, 0, silent)
		n.impair(h[0].station(), h[1].station(), silent)
		return h[:1]
	})
	f("a firewall forgets all connections", 3, func(n *memoryNetwork, _ []host) []host {
		n.forgetConnections()
		return nil
	})
	f("large packets to a follower are dropped", 3, func(n *memoryNetwork, h []host) []host {
		toAll(n, h, 1, fault{tooLargeFor: h[1].station()})
		fromAll(n, h, 1, fault{tooLargeFor: h[1].station()})
		return h[1:2]
	})
	f("two nodes reach each other only through two others", 5, func(n *memoryNetwork, h []host) []host {
		for _, pair := range [][2]int{{0, 1}, {0, 3}, {0, 4}, {2, 3}} {
			n.sever(h[pair[0]].station(), h[pair[1]].station(), true)
		}
		return h[:1]
	})
	f("all reach only the leader", 5, func(n *memoryNetwork, h []host) []host {
		for i, a := range h[1:] {
			for _, b := range h[i+2:] {
				n.sever(a.station(), b.station(), true)
			}
		}
		return nil
	})
}

// TestLongAllBrokenLinks tries each set of broken links among three nodes that leaves two of them
// connected.
func TestLongAllBrokenLinks(t *testing.T) {
	testutil.Long(t)
	links := [][2]int{{0, 1}, {1, 0}, {0, 2}, {2, 0}, {1, 2}, {2, 1}}
	for set := 1; set < 1<<len(links); set++ {
		var broken [][2]int
		var connected [3]bool
		for i, l := range links {
			if set>>i&1 == 1 {
				broken = append(broken, l)
			} else if back := i ^ 1; set>>back&1 == 0 {
				connected[l[0]] = true
			}
		}
		if connected == [3]bool{} {
			continue
		}

		t.Run(fmt.Sprint(broken), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				hosts := newHosts(t, 3)
				for _, l := range broken {
					hosts[0].net.impair(hosts[l[0]].station(), hosts[l[1]].station(), fault{silent: true})
				}
				checkAllHosts(t, hosts, func(i int) bool { return !connected[i] })
			})
		})
	}
}

// checkAllHosts calls probeDuringFault for all hosts at the same time.
func checkAllHosts(t *testing.T, hosts []host, mayStop func(i int) bool) {
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() {
			if err := h.probeDuringFault(mayStop(i)); err != nil {
				t.Errorf("host %d: %v", i, err)
			}
		})
	}
	all.Wait()
}

// probeDuringFault sends requests from the beginning of a fault. It returns an error if the service
// is not back soon although it must be, or if /servingz says something else than the requests show.
func (h host) probeDuringFault(mayStop bool) error {
	const backWithin = 5 * time.Second
	begin := time.Now()
	for h.serves() != nil && time.Since(begin) < backWithin {
		time.Sleep(100 * time.Millisecond)
	}
	time.Sleep(backWithin - time.Since(begin))

	for range 3 {
		says, err := h.send("GET", "/servingz", ""), h.serves()
		if says[0] == '2' && err != nil || says[0] != '2' && !mayStop {
			return fmt.Errorf("after %v: %v; /servingz: %s", time.Since(begin), err, says)
		}
		time.Sleep(2 * time.Second)
	}
	return nil
}

// serves returns an error unless the host answers all kinds of requests at once.
func (h host) serves() error {
	requests := [][3]string{
		{"PUT", "/collections/plain/points?wait=true", pointsBody(1, 100)},
		{"PUT", "/collections/spread/points?wait=true", pointsBody(1, 100)},
		{"POST", "/collections/plain/points/query", anySearch},
		{"POST", "/collections/spread/points/query", anySearch},
		{"POST", "/queues/q/tasks", `{"tasks": [{"payload": 1}]}`},
	}
	impatient := &http.Client{Transport: h.client.Transport, Timeout: time.Second}
	for _, r := range requests {
		if response := sendPlain(h.t, impatient, "", r[0], hostURL+r[1], r[2]); response[0] != '2' {
			return fmt.Errorf("%s: %s", r[1], response)
		}
	}
	return nil
}

// TestLeadershipSettles breaks links so that two nodes know too little of each other's links.
func TestLeadershipSettles(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 5)
		for _, l := range [][2]int{{0, 1}, {0, 2}, {1, 3}, {2, 3}, {3, 4}, {4, 0}} {
			hosts[0].net.impair(hosts[l[0]].station(), hosts[l[1]].station(), fault{silent: true})
		}

		group := hosts[1].get().cluster.Group()
		time.Sleep(8 * time.Second)
		term := group.Status().Term
		time.Sleep(4 * time.Second)
		if now := group.Status().Term; now != term {
			t.Errorf("the term has changed from %d to %d", term, now)
		}
	})
}

// TestHealthNamesBrokenLink checks the report from which the doctor learns of links.
func TestHealthNamesBrokenLink(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		leader, caller, callee := hosts[0].get().cluster, hosts[1].get().cluster, hosts[2].get().cluster
		hosts[0].net.impair(hosts[1].station(), hosts[2].station(), fault{silent: true})
		time.Sleep(5 * time.Second)

		h, err := leader.Health(t.Context())
		testutil.Must(t, err)
		for _, n := range h.Nodes {
			var want []uint64
			if n.ID == caller.Self() {
				want = []uint64{callee.Self()}
			}
			if !slices.Equal(n.CannotCall, want) {
				t.Errorf("node %d cannot call %v, want %v", n.ID, n.CannotCall, want)
			}
			if got := h.BrokenLinksOf(n.ID); got != len(want) {
				t.Errorf("node %d has %d broken links, want %d", n.ID, got, len(want))
			}
			if want := n.ID != leader.Self(); n.MayStop != want {
				t.Errorf("node %d may stop: %v, want %v", n.ID, n.MayStop, want)
			}
		}
	})
}

// TestCutOffNodeEndsStreams checks that readers of events learn that they must ask another node.
func TestCutOffNodeEndsStreams(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		cut := hosts[1]
		stream, err := cut.client.Get(hostURL + "/events")
		testutil.Must(t, err)
		defer stream.Body.Close()

		cut.setLinks(hosts, fault{silent: true})
		limit := time.AfterFunc(6*time.Second, func() { stream.Body.Close() })
		_, _ = io.Copy(io.Discard, stream.Body)
		if !limit.Stop() {
			t.Error("the stream has not ended")
		}
		if response := cut.send("GET", "/events", ""); !strings.HasPrefix(response, "503 ") {
			t.Errorf("a new stream: got %s, want 503", response)
		}

		cut.setLinks(hosts, fault{})
		testutil.Eventually(t, "the node serves again", func() bool { return cut.send("GET", "/servingz", "")[0] == '2' })
		again, err := cut.client.Get(hostURL + "/events")
		testutil.Must(t, err)
		defer again.Body.Close()

		hosts[0].must("POST", "/queues/q/tasks", `{"tasks": [{"payload": 1}]}`)
		lines := bufio.NewScanner(again.Body)
		for !strings.HasPrefix(lines.Text(), "data: ") {
			if !lines.Scan() {
				t.Fatalf("the new stream has ended without an event: %v", lines.Err())
			}
		}
	})
}

// TestStreamResumesAtRestartedNode asks a node for events that it has lost, but the others have.
func TestStreamResumesAtRestartedNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		leader, restarted := hosts[0], hosts[1]
		submit := func() { leader.must("POST", "/queues/q/tasks", `{"tasks": [{"payload": 1}]}`) }

		// eventIDs returns the ids of the first n events after an id. It calls meanwhile once the stream
		// is open.
		eventIDs := func(at host, after string, n int, meanwhile func()) (ids []string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			request, err := http.NewRequestWithContext(ctx, "GET", hostURL+"/events", nil)
			testutil.Must(t, err)
			request.Header.Set("Last-Event-ID", after)
			stream, err := at.client.Do(request)
			testutil.Must(t, err)
			defer stream.Body.Close()

			meanwhile()
			lines := bufio.NewScanner(stream.Body)
			for len(ids) < n {
				if !lines.Scan() {
					t.Fatalf("after %s: got status %d and %d events, want %d events", after, stream.StatusCode, len(ids), n)
				}
				if id, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
					ids = append(ids, id)
				}
			}
			return ids
		}
		before := eventIDs(restarted, "0", 2, func() { submit(); submit() })

		restarted.shut()
		restarted.start()
		restarted.client = serveInMemory(t, restarted.get())
		testutil.Eventually(t, "the node serves again", func() bool { return restarted.send("GET", "/servingz", "")[0] == '2' })

		got := eventIDs(restarted, before[0], 4, func() { submit(); submit(); submit() })
		if want := eventIDs(leader, before[0], 4, func() {}); !slices.Equal(got, want) {
			t.Errorf("got the events %v, want %v", got, want)
		}

		for _, at := range []host{leader, restarted} {
			if status := at.statusOf("GET", "/events", "", http.Header{"Last-Event-Id": {"1"}}); status != http.StatusGone {
				t.Errorf("events that no node has: got %d, want 410", status)
			}
		}
	})
}

// TestCatchUpOverSlowLink lets a follower miss large entries, each of which then takes longer than
// any timeout.
func TestCatchUpOverSlowLink(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		leader, behind := hosts[0], hosts[1]
		leader.net.impair(leader.station(), behind.station(), fault{refuses: true})

		const writes, bytes, bytesPerSecond = 4, 2 << 20, 128 << 10
		for i := range uint64(writes) {
			op := api.Operation{Kind: api.OpUpsert}
			for id := range uint64(4) {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(4*i + id), Vectors: api.Unnamed([]float32{1, 2}),
					Payload: fmt.Appendf(nil, `{"text": "%s"}`, strings.Repeat("x", bytes/4))})
			}
			writeOne(t, leader.get().Engine(), "plain", op)
		}
		term, wanted := leader.get().cluster.Group().Status().Term, leader.get().Membership().Index()

		leader.net.impair(leader.station(), behind.station(), fault{bytesPerSecond: bytesPerSecond})
		const linkTime = writes * bytes / bytesPerSecond * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), linkTime*5/4)
		defer cancel()
		if err := behind.get().Membership().Applied(ctx, wanted); err != nil {
			t.Errorf("the follower has not caught up: %v", err)
		}
		if now := leader.get().cluster.Group().Status().Term; now != term {
			t.Errorf("the term has changed from %d to %d", term, now)
		}
	})
}

// TestFarApart runs a cluster at the longest distance that the documentation allows.
func TestFarApart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		hosts := newHosts(t, 3)
		group := hosts[0].get().cluster.Group()
		term := group.Status().Term

		hosts[0].net.setRoundTrip(200 * time.Millisecond)
		for range 3 {
			for _, h := range hosts {
				testutil.Must(t, h.serves())
			}
		}
		if now := group.Status().Term; now != term {
			t.Errorf("the term has changed from %d to %d", term, now)
		}
	})
}

// TestLateDNS starts a node before DNS has its name, and moves it while DNS has its old address.
func TestLateDNS(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 2)
		named := describeNode(t, nodes[0].address())
		named.cluster.Listen, named.cluster.Advertise = "127.0.0.3:6336", "three.invalid:6336"

		appear := func() {
			time.Sleep(4 * time.Second)
			named.net.names.Store(named.cluster.Advertise, named.address())
			votes(t, nodes[0], 3)

			time.Sleep(15 * time.Second) // gossip would give up on a node in this time
			peers, err := nodes[0].get().Membership().Peers(t.Context())
			testutil.Must(t, err)
			for _, p := range peers {
				if p.State != "alive" {
					t.Errorf("gossip says that the node at %s is %s, want alive", p.Address, p.State)
				}
			}
		}
		named.run()
		appear()

		named.shut()
		named.cluster.Listen = "127.0.0.4:6336"
		named.start()
		appear()
	})
}
