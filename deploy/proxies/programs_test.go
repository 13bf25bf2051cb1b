// Package proxies tests the configurations in this folder with the real nginx and HAProxy.
package proxies

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// addresses are the addresses of a node or a proxy.
type addresses struct{ http, grpc, tcp string }

func newAddresses(t *testing.T) addresses {
	return addresses{testutil.Address(t), testutil.Address(t), testutil.Address(t)}
}

// program is a kind of proxy.
type program struct {
	name   string
	file   string
	listen string // precedes the port on which the file lets the proxy listen
	// command returns the command line, and may adapt the file to a user without rights.
	command func(t *testing.T, path, file string) []string
}

var (
	nginx   = program{"nginx", "nginx.conf", "listen ", nginxCommand}
	haproxy = program{"haproxy", "haproxy.cfg", "bind :", haproxyCommand}
)

func haproxyCommand(_ *testing.T, path, file string) []string {
	return []string{path, "-db", "-f", file}
}

func nginxCommand(t *testing.T, path, file string) []string {
	dir := filepath.Dir(file)
	own := "\nhttp {\naccess_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		own += fmt.Sprintf("%s_temp_path %s;\n", kind, filepath.Join(dir, kind))
	}
	rewrite(t, file, file, "\nhttp {\n", own)

	args := []string{"-c", file, "-e", "stderr", "-g", "daemon off; pid " + filepath.Join(dir, "pid") + ";"}
	out, _ := exec.Command(path, append(args, "-t")...).CombinedOutput() // the start reports other errors
	if bytes.Contains(out, []byte(`unknown directive "stream"`)) {
		t.Skip("nginx lacks the module stream; Debian: apt-get install libnginx-mod-stream")
	}
	return append([]string{path}, args...)
}

// rewrite copies a file. The pairs are texts that it must contain, and their replacements.
func rewrite(t *testing.T, from, to string, pairs ...string) {
	t.Helper()
	text, err := os.ReadFile(from)
	testutil.Must(t, err)

	for i := 0; i < len(pairs); i += 2 {
		if !bytes.Contains(text, []byte(pairs[i])) {
			t.Fatalf("%s lacks %q", from, pairs[i])
		}
	}
	testutil.Must(t, os.WriteFile(to, []byte(strings.NewReplacer(pairs...).Replace(string(text))), 0o600))
}

// eachProgram runs a test with each proxy.
func eachProgram(t *testing.T, test func(*testing.T, program)) {
	for _, p := range []program{nginx, haproxy} {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			p.path(t)
			test(t, p)
		})
	}
}

// path returns the path of the program, or skips the test.
func (p program) path(t *testing.T) string {
	t.Helper()
	for _, name := range []string{p.name, "/usr/sbin/" + p.name} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	t.Skipf("%s is not installed; Debian: apt-get install %[1]s", p.name)
	return ""
}

// start runs the proxy in front of three nodes until the test ends. It changes only the addresses
// in the proxy's file, and the given pairs of texts.
func (p program) start(t *testing.T, nodes []addresses, pairs ...string) addresses {
	t.Helper()
	front := newAddresses(t)
	word, _, _ := strings.Cut(p.listen, ":")
	pairs = append(pairs, p.listen+"6333", word+front.http, p.listen+"6334", word+front.grpc, p.listen+"6335", word+front.tcp)
	for i, n := range nodes {
		host := fmt.Sprintf("10.0.0.%d", i+1)
		pairs = append(pairs, host+":6333", n.http, host+":6334", n.grpc, host+":6335", n.tcp)
	}
	file := filepath.Join(t.TempDir(), p.file)
	rewrite(t, p.file, file, pairs...)

	process, err := testserver.Launch(t.Output(), nil, p.command(t, p.path(t), file)...)
	testutil.Must(t, err)
	t.Cleanup(func() { process.Stop(syscall.SIGTERM) }) // SIGKILL would leave nginx's workers running

	testutil.Eventually(t, p.name+" to listen", func() bool {
		if !process.Running() {
			t.Fatalf("%s has ended: %v", p.name, process.Err)
		}
		conn, err := net.Dial("tcp", front.http)
		return err == nil && conn.Close() == nil
	})
	return front
}
