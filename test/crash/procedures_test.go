package crash

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// The tests in this file follow the procedures of docs/operations. Each call of the method
// check names one. These procedures have tests
// elsewhere in this package:
//
//	upgrade, and go back        TestLongClusterFault47MixedVersions
//	a disk is full              TestLongClusterDiskFull
//	monitoring, also of ledgers TestAlerts, TestLongClusterAlerts, TestLongLedgerAlerts

// TestLongManualServer follows the procedures for a standalone server, and turns it into a cluster
// and back.
func TestLongManualServer(t *testing.T) {
	testutil.Long(t)
	m := newManual(t)
	n := m.describe()
	m.standalone(n)
	m.create()
	m.run("queues", "pause", "q")
	m.run("queues", "resume", "q")
	if out := m.run("tasks", "list", "--queue", "q"); !strings.Contains(out, "queued") {
		t.Errorf("tasks list prints %q", out)
	}
	m.check("start a server, and look at its tasks")

	n.kill()
	m.run("check", "--data-dir", n.dir)
	m.run("check", "--data-dir", n.dir, "--salvage", n.dir+"-salvaged")
	n.dir += "-salvaged"
	m.standalone(n)
	m.check("check a directory, and salvage it")

	n.terminate()
	n.start(false)
	m.grow(3)
	m.doctor()
	m.check("turn a standalone server into a cluster")

	saved := m.acknowledged()[plainPoints]
	var snapshot struct{ Name string }
	n.insist(http.MethodPost, "/snapshots", nil, &snapshot)
	m.stopClients()
	m.stopAll()
	file := filepath.Join(n.dir, "snapshots", snapshot.Name)
	m.use(nil)
	n = m.describe()
	m.run("restore", file, "--data-dir", n.dir)
	m.standalone(n)
	m.stored = map[target]map[uint64]bool{plainPoints: saved}
	m.startClients()
	m.check("go back to a standalone server")
}

// TestLongManualNodes restarts, adds, removes, moves and replaces nodes.
func TestLongManualNodes(t *testing.T) {
	testutil.Long(t)
	m := newManualCluster(t, 3, 1, 2, 3)
	m.doctor()
	m.insist("cluster", "transfer")
	for _, n := range m.members {
		n.terminate()
		n.start(true)
		m.doctor()
	}
	m.check("restart one node after the other")

	m.grow(4)
	m.doctor()
	m.check("add a node")

	leaving := m.members[1]
	m.insist("cluster", "remove", leaving.id)
	leaving.terminate()
	m.forget(leaving)
	m.doctor()
	m.check("remove a node")

	moved := m.members[2]
	moved.terminate()
	m.copyData(moved)
	moved.listen = testutil.Address(t)
	moved.start(true)
	m.doctor()
	m.check("move a node to another machine")

	m.stopAll()
	first := m.members[0].listen
	for i, n := range m.members { // each gets the address of another one
		n.listen = first
		if i+1 < len(m.members) {
			n.listen = m.members[i+1].listen
		}
		m.copyData(n)
	}
	m.startAll()
	m.doctor()
	m.check("change all addresses, with copies of all directories")
}

// TestLongManualLostNodes replaces nodes whose data are lost.
func TestLongManualLostNodes(t *testing.T) {
	testutil.Long(t)
	m := newManualCluster(t, 3, 2, 3)
	m.doctor()
	for _, n := range m.members {
		m.lose(n)
		n.start(true)
		m.doctor()
	}
	m.check("replace each node by an empty one at its address")

	lost := m.members[2]
	m.lose(lost)
	m.forget(lost)
	m.describe().start(true)
	m.insist("cluster", "remove", lost.id)
	m.doctor()
	m.check("replace a node by one at another address")

	for _, n := range m.members {
		n.terminate()
		n.flags = []string{"--cluster-replace-after", "5s", "--cluster-remove-after", "10s"}
		n.start(true)
		m.doctor()
	}
	absent := m.members[2]
	absent.kill()
	m.forget(absent)
	n := m.describe()
	n.flags = absent.flags
	n.start(true)
	m.healthy()
	m.check("wait until an absent node is removed")
}

// TestLongManualCopies moves copies and changes the number of shards.
func TestLongManualCopies(t *testing.T) {
	testutil.Long(t)
	m := newManualCluster(t, 3, 2)
	groups := m.healthy() // the cluster's own, the shards, the team
	move := func(g groupHealth, command ...any) {
		t.Helper()
		with, without := m.split(g)
		m.run(append(command, "--from", with[0].id, "--to", without[0].id)...)
	}
	move(groups[1], "cluster", "move-shard", "copies2", 0)
	move(groups[len(groups)-1], "cluster", "move-team", "copies2")
	m.doctor()
	m.check("move a shard and a team")

	m.run("cluster", "reshard", "copies2", manualShards+2)
	if out, err := m.try("cluster", "reshard", "copies2", "--abort"); err != nil {
		t.Logf("the change has ended before the abort: %s", out)
	}
	m.check("abort a change of the number of shards")

	m.insist("cluster", "reshard", "copies2", manualShards+1)
	m.repeat(func(out string, err error) bool {
		return err == nil && strings.Count(out, "Active") == 2*(manualShards+1) && !strings.Contains(out, "changes")
	}, "cluster", "shards", "copies2")
	m.doctor()
	m.check("change the number of shards")
}

// TestLongManualBackups restores a backup, and continues after the loss of the majority.
func TestLongManualBackups(t *testing.T) {
	testutil.Long(t)
	m := newManualCluster(t, 3, 1, 3)
	restore := func(file string, saved map[target]map[uint64]bool) {
		t.Helper()
		m.stopClients()
		m.stopAll()
		m.use(nil)
		n := m.describe()
		m.run("restore", file, "--data-dir", n.dir)
		n.start(false)
		m.stored = saved
		m.startClients()
		m.grow(3)
		m.doctor()
	}
	saved := m.acknowledged()
	m.insist("backup", "all.vdsnap")
	restore("all.vdsnap", saved)
	m.check("back up, and restore")

	saved = m.acknowledged()
	m.insist("backup", "again.vdsnap")
	deleted := []target{plainPoints, placedPoints(3)}
	for _, to := range deleted {
		m.members[0].insist(http.MethodDelete, to.path, nil, nil)
		m.run("restore", "again.vdsnap", "--collection", filepath.Base(to.path))
	}
	m.stopClients()
	for _, to := range deleted {
		m.stored[to] = saved[to]
	}
	m.startClients()
	m.check("restore a deleted collection")

	// Without a majority the last writes may be lost, so only earlier ones must survive. The shards
	// with one copy go with their nodes.
	m.stopClients()
	m.members[0].insist(http.MethodDelete, placedPoints(1).path, nil, nil)
	m.members[0].insist(http.MethodDelete, teamTasks(1).path, nil, nil)
	delete(m.stored, placedPoints(1))
	delete(m.stored, teamTasks(1))
	loseMajority := func() {
		t.Helper()
		m.startClients()
		saved = m.acknowledged()
		m.healthy()
		m.lose(m.members[1:]...)
		m.use(m.members[:1])
		m.stopClients()
	}
	loseMajority()
	if out, err := m.try("backup", "left.vdsnap"); err == nil || !strings.Contains(out, "--allow-missing-shards") {
		t.Errorf("a backup without a majority: %v: %s", err, out)
	}
	m.run("backup", "left.vdsnap", "--allow-missing-shards")
	restore("left.vdsnap", saved)
	m.check("restore a backup of the last node")

	m.stopClients()
	loseMajority()
	left := m.members[0]
	left.terminate()
	m.run("cluster", "recover", "--data-dir", left.dir, "--cluster-listen", left.listen, "--cluster-secret", clusterSecret, "--yes")
	left.start(false)
	m.stored = saved
	m.startClients()
	m.grow(3)
	m.doctor()
	m.check("recover the cluster from the last node")
}

// TestLongManualLostCopies recovers shards and a team that have lost two of three copies.
func TestLongManualLostCopies(t *testing.T) {
	testutil.Long(t)
	m := newManual(t)
	m.replaceAfter = "12h" // otherwise the new nodes would get their share, and fewer copies would be lost
	m.grow(3)
	m.create(3)
	lost := slices.Clone(m.members[1:])
	m.grow(5)
	saved := m.acknowledged() // later writes may be on the lost copies only
	m.healthy()
	for _, n := range lost {
		n.kill()
	}
	m.forget(lost...)
	m.stopClients()
	for _, to := range []target{placedPoints(3), teamTasks(3)} {
		m.stored[to] = saved[to]
	}
	commands := [][]any{{"cluster", "recover-team", "copies3"}}
	for shard := range manualShards {
		commands = append(commands, []any{"cluster", "recover-shard", "copies3", shard})
	}
	for _, command := range commands {
		m.repeat(func(out string, err error) bool {
			if err == nil {
				t.Fatalf("%v succeeds without consent", command)
			}
			return strings.Contains(out, "--accept-loss")
		}, command...)
		m.run(append(command, "--accept-loss")...)
	}
	m.startClients()
	m.check("recover shards and a team")

	m.use(append(m.members, lost...))
	for _, n := range lost {
		n.launch(true)
	}
	m.doctor()
	m.check("let the old copies come back")
}

// TestLongManualSecrets changes the shared secret, and renews certificates and their authority.
func TestLongManualSecrets(t *testing.T) {
	testutil.Long(t)
	m := newManualCluster(t, 3, 3)
	m.stopAll()
	for _, n := range m.members {
		n.security = []string{"--cluster-secret", "another " + clusterSecret}
	}
	m.startAll()
	m.doctor()
	m.check("change the shared secret")

	in := func(name string) string { return filepath.Join(m.dir, name) }
	trust := func(authorities ...string) {
		t.Helper()
		var all []byte
		for _, name := range authorities {
			pem, err := os.ReadFile(in(name + ".pem"))
			m.must(err)
			all = append(all, pem...)
		}
		m.must(os.WriteFile(in("next.pem"), all, 0o600))
		m.must(os.Rename(in("next.pem"), in("trusted.pem")))
	}
	certify := func(authority string) {
		t.Helper()
		for _, n := range m.members {
			name := in(fmt.Sprint("n", n.number))
			m.run("cert", "node", "next", "--ca", authority+".pem", "--ca-key", authority+"-key.pem")
			m.must(os.Rename(in("next.pem"), name+".pem"))
			m.must(os.Rename(in("next-key.pem"), name+"-key.pem"))
			n.security = []string{"--cluster-ca", in("trusted.pem"), "--cluster-cert", name + ".pem", "--cluster-key", name + "-key.pem"}
		}
	}
	m.run("cert", "ca")
	trust("ca")
	certify("ca")
	m.stopAll()
	m.startAll()
	certify("ca")
	m.doctor()
	m.check("use certificates, and renew them")

	m.run("cert", "ca", "--cert", "second.pem", "--key", "second-key.pem")
	trust("ca", "second")
	certify("second")
	m.writesWork()
	trust("second")
	for _, n := range m.members {
		n.terminate()
		n.start(true)
		m.doctor()
	}
	m.check("renew the authority")
}
