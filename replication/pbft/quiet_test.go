package pbft

import (
	"math/rand/v2"
	"testing"
	"time"
)

// quiet returns a world of four replicas without faults. Messages take exactly simDelay, and writes
// to the disk no time. Each client sends its requests one after the other.
func quiet(cfg Config, requests uint64) *world {
	cfg.Replicas, cfg.Clients = 4, 2
	cfg.RequestTimeout, cfg.ResendEvery = simTimeout, simResend
	cfg, err := cfg.withDefaults()
	if err != nil {
		panic(err)
	}
	w := &world{cfg: cfg, rng: rand.New(rand.NewPCG(1, 1)), now: simStart, honest: 4, steady: true}
	for id := range cfg.Replicas {
		w.nodes = append(w.nodes, &node{index: id, id: id})
	}
	w.cut = make([]bool, len(w.nodes)*len(w.nodes))
	for id := range cfg.Clients {
		w.clients = append(w.clients, &client{id: id, number: 1, last: requests})
	}
	return w
}

// timeOf returns how long a schedule takes in virtual time.
func timeOf(t *testing.T, w *world) time.Duration {
	t.Helper()
	if err := play(w); err != nil {
		t.Fatal(err)
	}
	return w.now - simStart
}

// TestMessageDelays checks that an agreement takes two message delays on the fast path, and three
// on the slow one.
func TestMessageDelays(t *testing.T) {
	const requests = 100
	f := func(fast bool, delays time.Duration) {
		t.Helper()
		w := quiet(Config{}, requests)
		w.switchFastPath(w.nodes, fast)
		took := timeOf(t, w) / requests
		if took < delays*simDelay || took > delays*simDelay+simDelay/10 {
			t.Errorf("fast path: %v: a request takes %v, want %d times %v", fast, took, delays, simDelay)
		}
	}
	f(true, 2)
	f(false, 3)
}

// TestFastPathSwitch switches the fast path off while requests are ordered, and on again. The
// replicas obey at once: a third of the requests takes three message delays, and the others two.
func TestFastPathSwitch(t *testing.T) {
	const requests = 300
	w := quiet(Config{}, requests)
	f := func(on bool, after time.Duration) {
		w.events.add(simStart+after*simDelay, event{action: func() { w.switchFastPath(w.nodes, on) }})
	}
	f(false, requests/3*2)
	f(true, requests/3*(2+3))
	if took, want := timeOf(t, w), requests/3*(2+3+2)*simDelay; took < want-2*simDelay || took > want+2*simDelay {
		t.Errorf("%d requests take %v, want %v", requests, took, want)
	}
}

// TestSilentReplica checks that one silent replica costs at most a fifth of the slow path's
// throughput: the others soon stop waiting for its votes, also if one of them has stopped earlier.
func TestSilentReplica(t *testing.T) {
	const requests = 500
	w := quiet(Config{}, requests)
	w.switchFastPath(w.nodes, false)
	slow := timeOf(t, w)
	for stopped := range 3 {
		w = quiet(Config{}, requests)
		w.switchFastPath(w.nodes[:stopped], false)
		w.nodes[3].liar, w.honest = &liar{silent: true}, 3
		if took := timeOf(t, w); took > slow*5/4 {
			t.Errorf("%d requests take %v with a silent replica and %d that do not wait, and %v on the slow path", requests, took, stopped, slow)
		}
	}
}

// TestDamagedState damages the state of one replica. It notices at the next checkpoint, and gets
// the state of another one.
func TestDamagedState(t *testing.T) {
	w := quiet(Config{CheckpointEvery: 8}, 100)
	damaged := w.nodes[3]
	damaged.liar, w.honest = &liar{}, 3 // it counts as one of the f
	w.events.add(simStart+100*time.Millisecond, event{action: func() { damaged.app.hash++ }})
	timeOf(t, w)
	if seq := damaged.app.seq; damaged.app.hash+1 != w.truth.states[seq] || seq+8 < uint64(len(w.truth.log)) {
		t.Errorf("the damaged replica has a wrong state after %d of %d batches", seq, len(w.truth.log))
	}
}

// TestLoneReplicaReturns lets one replica leave the view alone. Later the others follow, so that
// the fast path works again.
func TestLoneReplicaReturns(t *testing.T) {
	w := quiet(Config{}, 1000)
	w.events.add(simStart+simTimeout, event{action: func() {
		w.nodes[3].r.changeView(1)
		w.settle(w.nodes[3])
	}})
	timeOf(t, w)
	for _, n := range w.nodes {
		if view, active := n.r.View(); view != 1 || !active {
			t.Errorf("%v is in view %d, voting: %v", n, view, active)
		}
	}
}
