package pool

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// processes returns the ids of the running processes whose environment has the marker, and the ids
// of zombies among this process's children. A zombie has no environment, so it is found by its
// parent.
func processes(t *testing.T, marker string) (marked, zombies []int) {
	t.Helper()
	entries, err := os.ReadDir("/proc")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		fields, err := stat(pid)
		if err != nil {
			continue
		}
		if fields[0] == "Z" && fields[1] == strconv.Itoa(os.Getpid()) {
			zombies = append(zombies, pid)
		}
		env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		if err == nil && bytes.Contains(env, []byte(markerVariable+"="+marker+"\x00")) {
			marked = append(marked, pid)
		}
	}
	return marked, zombies
}

func descriptors(t *testing.T) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

// pids returns the ids of the pool's ready processes.
func pids(s *Supervisor) (out []int) {
	s.mu.Lock()
	p := s.pools["p"]
	s.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.agents {
		if a.phase == ready {
			out = append(out, a.process.cmd.Process.Pid)
		}
	}
	return out
}

// TestChaos kills processes while tasks run. Each process has children that would outlive it. The
// test counts open files and zombies, so no other test may run at the same time.
func TestChaos(t *testing.T) { testChaos(t, 25) }

// TestLongChaos kills more processes, to find rare problems.
func TestLongChaos(t *testing.T) {
	testutil.Long(t)
	testChaos(t, 200)
}

func testChaos(t *testing.T, kills int) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	m := newMemory()
	before := 0
	d := helper(t, "fork", func(d *Definition) { d.MinSize, d.MaxSize, d.Restart.Max = 4, 4, 10*kills })
	dir := t.TempDir()
	s := open(t, m, Options{Dir: dir}, d)
	testutil.Eventually(t, "all processes", func() bool { return readyCount(s) == 4 })
	before = descriptors(t)

	var ids []api.TaskID
	killed := map[int]bool{}
	for len(killed) < kills {
		for range 3 {
			ids = append(ids, m.submitTask(api.NewTask{Payload: []byte(`1`), MaxAttempts: api.MaxAttempts}))
		}
		victim := 0
		testutil.Eventually(t, "a process to kill", func() bool {
			all := slices.DeleteFunc(pids(s), func(pid int) bool { return killed[pid] })
			if len(all) > 0 {
				victim = all[random.IntN(len(all))]
			}
			return victim != 0
		})
		killed[victim] = true
		if err := syscall.Kill(victim, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range ids {
		if task := m.result(t, id); task.Status != api.TaskCompleted {
			t.Fatalf("task %s: %s, %v", id, task.Status, task.Error)
		}
	}
	testutil.Eventually(t, "all processes again", func() bool { return readyCount(s) == 4 })
	testutil.Eventually(t, "descriptors to be as before", func() bool { return descriptors(t) == before })
	// Each process has two children.
	testutil.Eventually(t, "four processes and their children",
		func() bool { marked, _ := processes(t, markerOf(t)); return len(marked) == 3*4 })
	if records, _ := filepath.Glob(dir + "/*"); len(records) != 4 {
		t.Errorf("records %q of four processes", records)
	}
	if p := s.Pools()[0]; p.Restarts != uint64(kills) || p.Failed != "" {
		t.Errorf("the pool: %+v", p)
	}
	shut(t, s)
	testutil.Eventually(t, "no process to be left", func() bool {
		marked, zombies := processes(t, markerOf(t))
		return len(marked)+len(zombies) == 0
	})
	if records, _ := filepath.Glob(dir + "/*"); len(records) != 0 {
		t.Errorf("records %q of no process", records)
	}
}

// killedServer starts a server with three workers, kills it, and returns the directory with its
// records.
func killedServer(t *testing.T, mode string) (dir string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	cmd := exec.Command(self, mode, markerOf(t), dir)
	cmd.Env = append(os.Environ(), helperVariable+"=server")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "ready\n" {
		t.Fatalf("the server said %q, %v", line, err)
	}
	if marked, _ := processes(t, markerOf(t)); len(marked) < 3 {
		t.Fatalf("%d workers", len(marked))
	}
	cmd.Process.Kill()
	cmd.Wait()
	return dir
}

// TestServerKilled checks that the workers of a killed server die too, even if they ignore SIGTERM.
func TestServerKilled(t *testing.T) {
	t.Parallel()
	killedServer(t, "stubborn")
	testutil.Eventually(t, "no worker to be left",
		func() bool { marked, _ := processes(t, markerOf(t)); return len(marked) == 0 })
}

// TestLeftovers: if the workers of a killed server had started processes, the next start of the
// server kills these processes.
func TestLeftovers(t *testing.T) {
	t.Parallel()
	dir := killedServer(t, "fork")
	testutil.Eventually(t, "the children to be left alone",
		func() bool { marked, _ := processes(t, markerOf(t)); return len(marked) == 6 })

	// Add a record for a process id that now belongs to another process: this test. It must not be
	// killed.
	other := filepath.Join(dir, strconv.Itoa(os.Getpid()))
	if err := os.WriteFile(other, []byte("another/1\np:1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	open(t, newMemory(), Options{Dir: dir})
	testutil.Eventually(t, "no child to be left",
		func() bool { marked, _ := processes(t, markerOf(t)); return len(marked) == 0 })
	if records, _ := filepath.Glob(dir + "/*"); len(records) != 0 {
		t.Errorf("records %q are left", records)
	}
}

// TestLeftoverItself checks that a pool process that outlived its server is killed at the next
// start.
func TestLeftoverItself(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("sleep", "3600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	start, err := startTime(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(cmd.Process.Pid)), []byte(start+"\np:1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	open(t, newMemory(), Options{Dir: dir})
	if err := cmd.Wait(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("it ended by %v", err)
	}
}

// TestMemoryLimit asks a shell for its memory limit, which the processes that it starts inherit.
func TestMemoryLimit(t *testing.T) {
	t.Parallel()
	const script = `while read -r line; do
		id=${line#*\"id\":}
		echo "{\"jsonrpc\":\"2.0\",\"id\":${id%%,*},\"result\":{\"capacity\":$(ulimit -v)}}"
	done`
	m := newMemory()
	open(t, m, Options{}, helper(t, "", func(d *Definition) { d.Command, d.Args, d.MemoryLimitMB = "/bin/sh", []string{"-c", script}, 512 }))
	if task := m.result(t, m.submit(`1`)); string(task.Result) != fmt.Sprintf(`{"capacity":%d}`, 512<<10) { // KiB
		t.Errorf("%s, %v", task.Result, task.Error)
	}
}
