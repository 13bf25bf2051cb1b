// Command checked runs vectord and checks every answer against OpenAPI descriptions: vectord's own
// and, if the variable QDRANT_OPENAPI names the file, Qdrant's. It starts the binary in
// CHECKED_VECTORD with the same arguments, behind a proxy. If an answer contradicts a description,
// the client gets status 500 with the reason, and the exit code becomes 1.
//
// Tests of clients use it in place of vectord.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/vectord/vectord/test/apicheck"
)

const (
	defaultAddress = "127.0.0.1:6333"
	anyPort        = "127.0.0.1:0"
	// descriptionBytesMax limits the size of the server's description.
	descriptionBytesMax = 16 << 20
)

// serverURL matches the address in the log line that says that the server is listening.
var serverURL = regexp.MustCompile(`http://127\.0\.0\.1:[0-9]+`)

func main() {
	code, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "checked:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

func run(args []string) (int, error) {
	program := os.Getenv("CHECKED_VECTORD")
	if program == "" {
		return 1, errors.New("CHECKED_VECTORD must name the vectord to run")
	}
	if len(args) == 0 || args[0] != "serve" {
		return runAlone(program, args)
	}
	address, args := takeAddress(args)
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return 1, err
	}
	defer listener.Close()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	server := exec.Command(program, append(args, "--http", anyPort)...)
	server.Stdin, server.Stdout = os.Stdin, os.Stdout
	log, err := server.StderrPipe()
	if err != nil {
		return 1, err
	}
	if err := server.Start(); err != nil {
		return 1, err
	}
	go func() {
		for s := range signals {
			_ = server.Process.Signal(s) // the process may have ended already
		}
	}()
	violations, err := serve(listener, log)
	if err != nil {
		_ = server.Process.Kill()
		return 1, err
	}
	err = server.Wait()
	if violations > 0 {
		return 1, fmt.Errorf("%d answers contradict a description", violations)
	}
	return exitCode(err)
}

// serve forwards requests to the server, and the server's log to standard error, until the log
// ends. In the log line that says where the server is listening, it replaces the server's address
// by the proxy's.
func serve(listener net.Listener, log io.Reader) (violations int64, err error) {
	var found atomic.Int64
	report := func(err error) {
		found.Add(1)
		fmt.Fprintln(os.Stderr, "checked:", err)
	}
	lines := bufio.NewReader(log)
	for serving := false; ; {
		line, err := lines.ReadString('\n')
		if behind := serverURL.FindString(line); behind != "" && !serving {
			target, err := url.Parse(behind)
			if err != nil {
				return 0, err
			}
			descriptions, err := describe(target)
			if err != nil {
				return 0, err
			}
			proxy := &http.Server{Handler: apicheck.Proxy(target, report, descriptions...)}
			defer func() { _ = proxy.Close() }()
			go func() { _ = proxy.Serve(listener) }() // ends when the listener is closed
			line = strings.Replace(line, behind, "http://"+listener.Addr().String(), 1)
			serving = true
		}
		fmt.Fprint(os.Stderr, line)
		if errors.Is(err, io.EOF) {
			return found.Load(), nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// runAlone runs a command that does not start a server.
func runAlone(program string, args []string) (int, error) {
	other := exec.Command(program, args...)
	other.Stdin, other.Stdout, other.Stderr = os.Stdin, os.Stdout, os.Stderr
	return exitCode(other.Run())
}

func exitCode(err error) (int, error) {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode(), nil
	}
	return 0, err
}

// takeAddress removes the listen address from the arguments and returns both.
func takeAddress(args []string) (address string, rest []string) {
	address = defaultAddress
	for i := 0; i < len(args); i++ {
		if value, ok := strings.CutPrefix(args[i], "--http="); ok {
			address = value
		} else if args[i] == "--http" && i+1 < len(args) {
			i++
			address = args[i]
		} else {
			rest = append(rest, args[i])
		}
	}
	return address, rest
}

// describe returns the server's description and Qdrant's.
func describe(server *url.URL) ([]*apicheck.Description, error) {
	answer, err := http.Get(server.JoinPath("openapi.json").String())
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET openapi.json: %s", answer.Status)
	}
	own, err := io.ReadAll(io.LimitReader(answer.Body, descriptionBytesMax))
	if err != nil {
		return nil, err
	}
	d, err := apicheck.Parse(own, apicheck.Options{Name: "vectord's description", Closed: true, Lazy: true})
	if err != nil {
		return nil, err
	}
	qdrant, err := apicheck.Qdrant()
	if err != nil || qdrant == nil {
		return []*apicheck.Description{d}, err
	}
	return []*apicheck.Description{d, qdrant}, nil
}
