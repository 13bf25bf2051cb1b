package crash

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// desk is a user's machine with assistants. Its home folder is too long for the path of a socket.
type desk struct {
	t                      *testing.T
	program, home, dataDir string
}

func newDesk(t *testing.T) *desk {
	program, err := buildServer()
	testutil.Must(t, err)
	home := filepath.Join(t.TempDir(), strings.Repeat("home", 25))
	testutil.Must(t, os.MkdirAll(filepath.Join(home, "shop", "src"), 0o700))
	testutil.Must(t, os.Mkdir(filepath.Join(home, "shop", ".git"), 0o700))
	d := &desk{t, program, home, filepath.Join(home, ".vectord")}
	t.Cleanup(func() { d.run("", "mcp", "stop") })
	return d
}

func (d *desk) command(args ...string) *exec.Cmd {
	cmd := exec.Command(d.program, args...)
	cmd.Dir, cmd.SysProcAttr = filepath.Join(d.home, "shop", "src"), &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = []string{"HOME=" + d.home}
	return cmd
}

// run returns the output of a command. It waits until nothing holds the command's pipes.
func (d *desk) run(stdin string, args ...string) string {
	d.t.Helper()
	cmd := d.command(args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		d.t.Errorf("vectord %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// owner returns the process that has the data directory, or 0.
func (d *desk) owner() int {
	f, err := os.Open(filepath.Join(d.dataDir, "local", "lock"))
	if err != nil {
		return 0
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	testutil.Must(d.t, syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock))
	return int(lock.Pid)
}

// window is a running vectord mcp.
type window struct {
	t   *testing.T
	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Reader
}

func (d *desk) open() *window {
	cmd := d.command("mcp")
	cmd.Env = append(cmd.Env, "VECTORD_DATA_DIR=elsewhere", "VECTORD_UNKNOWN=1") // only some hosts pass these
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	testutil.Must(d.t, cmp.Or(errIn, errOut, cmd.Start()))
	w := &window{d.t, cmd, in, bufio.NewReader(out)}
	d.t.Cleanup(w.kill)
	return w
}

// kill ends the whole process group, as hosts do.
func (w *window) kill() {
	if w.cmd.ProcessState == nil {
		_ = syscall.Kill(-w.cmd.Process.Pid, syscall.SIGKILL)
		_ = w.cmd.Wait()
	}
}

func (w *window) call(tool, arguments string) (text string, ok bool) {
	fmt.Fprintf(w.in, `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":%q,"arguments":%s}}`+"\n", tool, arguments)
	var response struct {
		Result struct {
			Content []struct{ Text string }
			IsError bool
		}
	}
	line, err := w.out.ReadBytes('\n')
	if cmp.Or(err, json.Unmarshal(line, &response)) != nil || len(response.Result.Content) != 1 {
		w.t.Errorf("%s: %v: %s", tool, err, line)
		return "", true
	}
	return response.Result.Content[0].Text, !response.Result.IsError
}

func (w *window) want(tool, arguments, want string) {
	w.t.Helper()
	if got, _ := w.call(tool, arguments); !strings.Contains(got, want) {
		w.t.Errorf("%s(%s): %q, want %q in it", tool, arguments, got, want)
	}
}

// create makes a collection with the model that needs no download.
func (w *window) create(name string) *window {
	w.t.Helper()
	w.want("create_collection", fmt.Sprintf(`{"collection":%q,"size":256}`, name), name)
	return w
}

// TestWindowsShareTheData lets windows start at once and store notes, while the server in the
// background is killed.
func TestWindowsShareTheData(t *testing.T) {
	const windows, notes = 4, 10
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	d := newDesk(t)
	d.open().create("memories")
	d.run("", "mcp", "stop")
	var all sync.WaitGroup
	for i := range windows {
		w, killAt := d.open(), rand.New(rand.NewPCG(seed, uint64(i))).IntN(notes)
		all.Go(func() {
			for n := range notes {
				for attempt := 0; ; attempt++ { // a kill can fail two attempts: one that runs, and one that waits for the start
					text, ok := w.call("remember", fmt.Sprintf(`{"text":"note %d of window %d"}`, n, i))
					if ok || attempt > 2*windows {
						break
					}
					t.Log(text)
				}
				if pid := d.owner(); n == killAt && pid > 0 {
					_ = syscall.Kill(pid, syscall.SIGKILL) // another window may have been faster
				}
			}
			w.kill()
		})
	}
	all.Wait()
	if listed := d.run("", "memories", "list", "--url", "local", "--limit", "99"); strings.Count(listed, "of window") != windows*notes {
		t.Errorf("want %d notes:\n%s", windows*notes, listed)
	}
}

func TestOwnerComesAndGoes(t *testing.T) {
	d := newDesk(t)
	first := d.open().create("memories")
	first.want("remember", `{"text":"Tests run with make."}`, "Remembered")
	owner := d.owner()
	first.kill()
	w := d.open()
	recalls := func(want string) {
		t.Helper()
		w.want("recall", `{"text":"tests"}`, want)
	}
	recalls("with make")
	if parent, err := exec.Command("ps", "-o", "ppid=,pgid=", "-p", fmt.Sprint(owner)).Output(); d.owner() != owner ||
		err == nil && strings.Contains(string(parent), fmt.Sprint(first.cmd.Process.Pid)) {
		t.Errorf("the server %d has depended on its window: %s", owner, parent)
	}

	// New settings end it, and each tool says what is wrong with them.
	config := filepath.Join(d.dataDir, "config.yaml")
	testutil.Must(t, os.WriteFile(config, []byte("llm-model: m\n"), 0o600))
	testutil.Eventually(t, "the server to end", func() bool { return d.owner() == 0 })
	recalls("require --llm-url")
	testutil.Must(t, os.Remove(config))
	recalls("with make")

	// A server in the foreground takes over, and a second one does not.
	server := start(t, d.dataDir)
	server.waitReady(t)
	recalls("with make")
	second := start(t, d.dataDir)
	second.waitExit(t)
	if d.owner() != server.Cmd.Process.Pid || !strings.Contains(second.output.String(), "in use") {
		t.Errorf("the owner is %d, and the second server said: %s", d.owner(), second.output)
	}
	server.terminate(t)
	recalls("with make")
}

func TestHookAndFolder(t *testing.T) {
	d := newDesk(t)
	w := d.open().create("memories").create("manual")
	hook := func(session, event, timeout string) string {
		return d.run(fmt.Sprintf(`{"session_id":%q,"cwd":%q,%s}`, session, filepath.Join(d.home, "shop"), event), "mcp", "hook", "--remember", "--timeout", timeout)
	}
	hook("monday", `"hook_event_name":"UserPromptSubmit","prompt":"Our staging host is heron."`, "1m")
	hook("monday", `"hook_event_name":"Stop","last_assistant_message":"I have deployed to staging."`, "1m")
	const question = `"hook_event_name":"BeforeAgent","prompt":"Which is the staging host?"`
	if got := hook("monday", question, "1m"); got != "" {
		t.Errorf("the hook repeats the session: %s", got)
	}
	if got := hook("tuesday", question, "1m"); !strings.Contains(got, "user: Our staging host is heron.") || !strings.Contains(got, `"hookEventName":"BeforeAgent"`) {
		t.Errorf("the hook says %s", got)
	}

	// A flag overrides a variable for the process that stores, too.
	keyed := d.command("mcp", "hook", "--remember", "--timeout", "1m", "--api-key", "new")
	keyed.Env = append(keyed.Env, "VECTORD_API_KEY_FILE=old")
	keyed.Stdin = strings.NewReader(`{"session_id":"monday","hook_event_name":"Stop","last_assistant_message":"Done."}`)
	if out, err := keyed.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("the hook says %s, %v", out, err)
	}

	// The prompt goes on while the server hangs, and is stored afterwards.
	owner := d.owner()
	testutil.Must(t, syscall.Kill(owner, syscall.SIGSTOP))
	hook("tuesday", `"hook_event_name":"UserPromptSubmit","prompt":"The database is Postgres."`, "1s")
	testutil.Must(t, syscall.Kill(owner, syscall.SIGCONT))
	testutil.Eventually(t, "the prompt", func() bool {
		text, _ := w.call("recall", `{"text":"database"}`)
		return strings.Contains(text, "Postgres")
	})

	testutil.Must(t, os.WriteFile(filepath.Join(d.home, "shop", "src", "refunds.md"), []byte("We refund within 30 days."), 0o600))
	d.run("", "import", ".", "--collection", "manual", "--url", "local")
	w.want("search_documents", `{"text":"refund"}`, "[src/refunds.md:1 #1]")

	if got := d.run("", "memories", "list", "--all", "--url", "local"); !strings.Contains(got, "Postgres") {
		t.Errorf("the list lacks the prompts:\n%s", got)
	}
	d.run("", "memories", "forget", "--user", "me", "--url", "local")
	w.want("recall", `{"text":"database"}`, "Nothing is known")
}
