package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// process is a real server process.
type process struct {
	*testserver.Process
	t *testing.T

	mu  sync.Mutex // guards out
	out bytes.Buffer
}

// start runs the program without waiting for it to end.
func start(t *testing.T, args ...string) *process {
	t.Helper()
	return startWith(t, nil, args...)
}

// startWith is like start, and gives the program a standard input.
func startWith(t *testing.T, stdin *os.File, args ...string) *process {
	t.Helper()
	p, cmd := &process{t: t}, exec.Command(os.Args[0], args...)
	if stdin != nil {
		cmd.Stdin = stdin
	}
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), runAsProgram+"=1"), p, p
	var err error
	if p.Process, err = testserver.LaunchCmd(cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("vectord %q wrote:\n%s", args, p.output())
		}
	})
	return p
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
}

// wait waits until the process has ended and returns its exit code.
func (p *process) wait() int {
	p.t.Helper()
	testutil.Receive(p.t, "the end of the process", p.Exited)
	return p.Cmd.ProcessState.ExitCode()
}

var listening = regexp.MustCompile(`url=(https?://\S+)`)

// url waits until the process has logged its address, and returns its URL.
func (p *process) url() string {
	p.t.Helper()
	return p.says(listening)
}

// says waits until the process has written a match of re, and returns the text of its last group.
func (p *process) says(re *regexp.Regexp) string {
	p.t.Helper()
	var m []string
	p.until(fmt.Sprintf("output like %q", re), func() bool {
		m = re.FindStringSubmatch(p.output())
		return m != nil
	})
	return m[len(m)-1]
}

// until waits until a condition holds. It fails the test if the process ends before that.
func (p *process) until(what string, holds func() bool) {
	p.t.Helper()
	testutil.Eventually(p.t, what, func() bool {
		ended := !p.Running()
		held := holds()
		if ended && !held {
			p.t.Fatalf("the process ended before there was %s", what)
		}
		return held
	})
}

func get(t *testing.T, client *http.Client, url string, header ...string) (int, string) {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

var listeningGRPC = regexp.MustCompile(`url=grpcs?://(\S+)`)

// list requests the collections over gRPC, with a plain HTTP/2 client. It returns the gRPC status,
// 0 for success.
func (p *process) list(client *http.Client, scheme, key string) string {
	p.t.Helper()
	const noCompression, emptyMessage = "\x00", "\x00\x00\x00\x00"
	url := scheme + "://" + strings.Replace(p.says(listeningGRPC), "127.0.0.1", "localhost", 1) +
		"/qdrant.Collections/List"
	req, err := http.NewRequest(http.MethodPost, url, strings.NewReader(noCompression+emptyMessage))
	if err != nil {
		p.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("TE", "trailers")
	if key != "" {
		req.Header.Set("Api-Key", key)
	}
	resp, err := client.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.ReadAll(resp.Body); err != nil {
		p.t.Fatal(err)
	}
	// Without a message, the status is in the header.
	return resp.Header.Get("Grpc-Status") + resp.Trailer.Get("Grpc-Status")
}

// overHTTP2 returns a client that only uses HTTP/2. If config is nil, it does so without TLS.
func overHTTP2(config *tls.Config) *http.Client {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(config != nil)
	protocols.SetUnencryptedHTTP2(config == nil)
	return &http.Client{Transport: &http.Transport{Protocols: protocols, TLSClientConfig: config}}
}

// TestProcess starts a real server, uses it, stops it with a signal, and starts it again with the
// same data.
func TestProcess(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	p := start(t, "serve", "--data-dir", dir, "--http", "127.0.0.1:0", "--grpc", "127.0.0.1:0", "--tcp", "",
		"--memory-limit", "256MiB")
	url := p.url()
	if status, body := get(t, http.DefaultClient, url+"/readyz"); status != 200 {
		t.Errorf("/readyz answers %d %s", status, body)
	}
	if code, stdout, stderr := invoke(t, nil, "demo", "--url", url); code != exitOK ||
		!strings.Contains(stdout, "queen") {
		t.Errorf("demo: exit code %d\n%s%s", code, stdout, stderr)
	}

	h2 := overHTTP2(nil)
	defer h2.CloseIdleConnections()
	if got := p.list(h2, "http", ""); got != "0" {
		t.Errorf("over gRPC: status %s", got)
	}

	second := start(t, "serve", "--data-dir", dir, "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--memory-limit", "256MiB")
	if code := second.wait(); code != exitError || !strings.Contains(second.output(), "in use by another process") {
		t.Errorf("a second process: exit code %d\n%s", code, second.output())
	}
	second = start(t, "serve", "--data-dir", t.TempDir(), "--http", strings.TrimPrefix(url, "http://"),
		"--grpc", "", "--tcp", "")
	if code := second.wait(); code != exitError || !strings.Contains(second.output(), "already listens on") {
		t.Errorf("a second process on the same port: exit code %d\n%s", code, second.output())
	}

	p.Cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(); code != exitOK || !strings.Contains(p.output(), "stopped") {
		t.Errorf("SIGTERM: exit code %d\n%s", code, p.output())
	}

	if code, stdout, stderr := invoke(t, nil, "check", "--data-dir", dir); code != exitOK ||
		!strings.Contains(stdout, "5000 points") || !strings.Contains(stdout, "no damage found") {
		t.Errorf("check: exit code %d\n%s%s", code, stdout, stderr)
	}
	format := filepath.Join(dir, "FORMAT")
	text, err := os.ReadFile(format)
	if err != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(text)
	flipped[len(flipped)-2] ^= 1 // turns 2 into 3
	for _, content := range [][]byte{flipped, text} {
		if err := os.WriteFile(format, content, 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, stderr := invoke(t, nil, "check", "--data-dir", dir)
		if damaged := strings.Contains(stderr, "one bit is flipped"); damaged != bytes.Equal(content, flipped) ||
			damaged != (code == exitError) {
			t.Errorf("check of %q: exit code %d\n%s", content, code, stderr)
		}
	}

	p = start(t, "serve", "--data-dir", dir, "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "", "--memory-limit",
		"256MiB", "--log-format", "json")
	p.says(regexp.MustCompile(`"url":"http://`))
	p.Cmd.Process.Signal(os.Interrupt)
	if code := p.wait(); code != exitOK {
		t.Errorf("SIGINT: exit code %d\n%s", code, p.output())
	}
}

// TestSecondSignal sends two signals to a server that waits for a request that never ends. The
// second signal must end the server.
func TestSecondSignal(t *testing.T) {
	t.Parallel()
	p := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "",
		"--memory-limit", "256MiB")
	url := p.url()
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, "PUT /collections/c HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{")
	get(t, http.DefaultClient, url+"/readyz") // after this, the connection above has been accepted
	p.Cmd.Process.Signal(syscall.SIGTERM)
	p.says(regexp.MustCompile("shutting down"))
	p.Cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(); code != exitInterrupted {
		t.Errorf("the second signal did not end the server: exit code %d", code)
	}
}

func TestServeRefuses(t *testing.T) {
	dir := t.TempDir()
	cert, key := testutil.WriteCertificate(t, dir, "one")
	f := func(want string, args ...string) {
		t.Helper()
		code, _, stderr := invoke(t, nil, append([]string{"serve", "--data-dir",
			filepath.Join(dir, "data")}, args...)...)
		if code == exitOK || !strings.Contains(stderr, want) {
			t.Errorf("serve %q: exit code %d, output lacks %q: %s", args, code, want, stderr)
		}
	}
	f("is reachable from other machines", "--http", "0.0.0.0:0")
	f(`--cors: "app.example.com" is not an origin`, "--cors", "*, app.example.com")
	f(`--cors: "https://app.example.com/" is not an origin`, "--cors", "https://app.example.com/")
	f(`--cors: "null" is not an origin`, "--cors", "null")
	f("is reachable from other machines", "--http", ":0")
	f("is reachable from other machines", "--http", "[::]:0")
	f("--grpc 0.0.0.0:0 is reachable from other machines", "--grpc", "0.0.0.0:0")
	f("would allow everyone to write", "--read-only-api-key", "r")
	f("is the same as a key that permits everything", "--api-key", "k", "--read-only-api-key", "k")
	f("is the same as a key that permits everything", "--api-key", "k", "--alt-api-key", "a",
		"--read-only-api-key", "a")
	f("are the same", "--api-key", "k", "--alt-api-key", "k")
	f("--alt-api-key requires --api-key", "--alt-api-key", "k")
	f("--jwt-rbac requires --api-key", "--jwt-rbac")
	f("start programs, and there is no key", "--allow-exec", "/bin/true")
	f("both given", "--api-key", "k", "--api-key-file", key)
	f("no such file", "--api-key-file", filepath.Join(dir, "absent"))
	f("must be given together", "--tls-cert", cert)
	f("TLS certificate", "--tls-cert", key, "--tls-key", key)
	f("--memory-limit: 1.0 MiB is too little", "--memory-limit", "1MiB")
	f("give a unit", "--max-request-size", "64")
	f("at most 512", "--max-request-size", "1GiB")
	f("which allows 128", "--max-request-size", "256MiB", "--memory-limit", "1GiB")
	f("--embed-query-prefix and --embed-passage-prefix require --embed-model", "--embed-query-prefix", "query: ")
	f("config.json: file does not exist", "--embed-model", dir)
	f("--trace-share requires --trace-url", "--trace-share", "0.1")
	f("must be from 0 to 1", "--trace-share", "2", "--trace-url", "http://localhost:4318/v1/traces")
	f("is not the URL of a collector", "--trace-url", "localhost:4318")
	f("--http", "--http", "127.0.0.1")
	f("--grpc", "--http", "127.0.0.1:0", "--grpc", "127.0.0.1")
	if _, err := os.Stat(filepath.Join(dir, "data")); err == nil {
		t.Error("a refused server made its data directory")
	}
}

func TestOrigins(t *testing.T) {
	got, err := origins(" https://a.example.com:8443,,http://localhost ,* ")
	if want := []string{"https://a.example.com:8443", "http://localhost", "*"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("origins %q (%v), want %q", got, err, want)
	}
}

// TestTLSAndKeys starts a real server with a certificate and with keys from files.
func TestTLSAndKeys(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	certFile, keyFile := testutil.WriteCertificate(t, dir, "one")
	secretFile := filepath.Join(dir, "secret")
	if err := os.WriteFile(secretFile, []byte("full\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := start(t, "serve", "--data-dir", filepath.Join(dir, "data"), "--http", "127.0.0.1:0", "--grpc", "127.0.0.1:0", "--tcp", "", "--memory-limit", "256MiB",
		"--tls-cert", certFile, "--tls-key", keyFile, "--api-key-file", secretFile, "--alt-api-key", "spare",
		"--read-only-api-key", "reader",
		"--jwt-rbac", "--log-level", "debug")
	url := strings.Replace(p.url(), "127.0.0.1", "localhost", 1)
	roots := x509.NewCertPool()
	pemBytes, err := os.ReadFile(certFile)
	if err != nil || !roots.AppendCertsFromPEM(pemBytes) {
		t.Fatal("the certificate cannot be trusted", err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer web.CloseIdleConnections()
	code, made, stderr := invoke(t, nil, "token", "--api-key-file", secretFile, "--access", "r", "--subject", "someone")
	if code != exitOK {
		t.Fatal(stderr)
	}
	made = strings.TrimSpace(made)
	for _, c := range []struct {
		key  string
		want int
	}{{"", 401}, {"wrong", 401}, {"reader", 200}, {"full", 200}, {"spare", 200}, {made, 200}, {made + "x", 403}} {
		if status, body := get(t, web, url+"/collections", "api-key", c.key); status != c.want {
			t.Errorf("key %q: %d %s, want %d", c.key, status, body, c.want)
		}
	}
	h2 := overHTTP2(&tls.Config{RootCAs: roots})
	defer h2.CloseIdleConnections()
	for key, want := range map[string]string{"": "16", "wrong": "16", "reader": "0", "full": "0", "spare": "0", made: "0", made + "x": "16"} {
		if got := p.list(h2, "https", key); got != want {
			t.Errorf("key %q over gRPC: status %s, want %s", key, got, want)
		}
	}
	h2.CloseIdleConnections()
	web.CloseIdleConnections()
	p.Cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(); code != exitOK {
		t.Errorf("exit code %d\n%s", code, p.output())
	}
	for _, secret := range []string{"full", "reader", "spare", made} {
		if strings.Contains(p.output(), secret) {
			t.Errorf("%s is in the log:\n%s", secret, p.output())
		}
	}
	for _, want := range []string{"credential=token subject=someone", "tokens are signed with a short --api-key"} {
		if !strings.Contains(p.output(), want) {
			t.Errorf("the log lacks %q:\n%s", want, p.output())
		}
	}
}

// TestStopWithStdin checks that a private server ends when the program that started it is gone.
func TestStopWithStdin(t *testing.T) {
	t.Parallel()
	stdin, parent, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	p := startWith(t, stdin, "serve", "--stop-with-stdin", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc=", "--tcp=")
	if status, _ := get(t, http.DefaultClient, p.url()+"/readyz"); status != http.StatusOK {
		t.Errorf("status of the server while its standard input is open: %d", status)
	}
	parent.Close()
	if code := p.wait(); code != exitOK {
		t.Errorf("exit code %d, want %d", code, exitOK)
	}
}
