package pool

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
)

// helperVariable is an environment variable that turns the test binary into a pool process or into
// a server with a pool. Its value chooses the behaviour.
const helperVariable = "POOL_TEST_HELPER"

// markerVariable is set for all processes of one test and inherited by their children, so that the
// test can find them.
const markerVariable = "POOL_TEST"

// markerOf returns the value of markerVariable for a test. Another run of the same test, or the
// processes that an aborted one has left, have another.
func markerOf(t testing.TB) string { return fmt.Sprint(t.Name(), " ", os.Getpid()) }

// hang blocks a helper that the test will kill.
func hang() { time.Sleep(time.Hour) }

func TestMain(m *testing.M) {
	switch mode := os.Getenv(helperVariable); {
	case mode == "":
		os.Exit(m.Run())
	case mode == "server":
		helperServer()
	case strings.HasPrefix(mode, "mcp"):
		helperMCP(mode)
	default:
		helperWorker(mode)
	}
}

// helperServer runs a pool of three workers until it is killed. Its arguments are the workers'
// mode, their marker and the directory for records.
func helperServer() {
	self, err := os.Executable()
	if err != nil {
		panic(err)
	}
	m := newMemory()
	_, err = New(Options{Agents: m, Tasks: m, EndLeases: m.EndLeases, Dir: os.Args[3], Pools: []Definition{{Name: "p", Command: self, Queues: []string{"q"}, MinSize: 3, MaxSize: 3,
		WarmupIntervalMS: 1, StartTimeoutSeconds: MaxSeconds,
		Env: map[string]string{helperVariable: os.Args[1], markerVariable: os.Args[2]}}}})
	if err != nil {
		panic(err)
	}
	m.until(func() bool { return len(m.agents) == 3 }, func(changed <-chan struct{}) { <-changed })
	fmt.Println("ready")
	hang()
}

// message is a request or notification that helpers read.
type message struct {
	ID     json.RawMessage `json:"id"`
	Method string          `json:"method"`
	Params struct {
		Task struct {
			ID      string          `json:"task_id"`
			Attempt int             `json:"attempt"`
			Payload json.RawMessage `json:"payload"`
		} `json:"task"`
		TaskID    string                     `json:"task_id"`
		Name      string                     `json:"name"`
		Arguments json.RawMessage            `json:"arguments"`
		Meta      map[string]json.RawMessage `json:"_meta"`
	} `json:"params"`
}

func respond(id json.RawMessage, result string) {
	fmt.Printf(`{"jsonrpc":"2.0","id":%s,"result":%s}`+"\n", id, result)
}

func refuse(id json.RawMessage, code int, text, data string) {
	fmt.Printf(`{"jsonrpc":"2.0","id":%s,"error":{"code":%d,"message":%q,"data":%s}}`+"\n", id, code, text, data)
}

// helperWorker is a worker that follows the instructions in the payloads of its tasks.
func helperWorker(mode string) {
	switch mode {
	case "crash_at_start":
		os.Exit(3)
	case "silent":
		hang()
	case "stubborn", "fork":
		signal.Ignore(syscall.SIGTERM)
	}
	if mode == "fork" { // starts two children that would outlive it
		for range 2 {
			child := exec.Command("sleep", "3600")
			child.Stdout, child.Stderr = os.Stdout, os.Stderr // the children keep the pipes open
			child.Start()
		}
	}
	fmt.Fprintln(os.Stderr, "worker", os.Getenv(agentVariable))
	waiting := map[string]json.RawMessage{} // ids of open requests, by task
	in := bufio.NewReaderSize(os.Stdin, 1<<20)
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			break
		}
		var m message
		if err := json.Unmarshal(line, &m); err != nil {
			panic(err)
		}
		switch m.Method {
		case "initialize":
			respond(m.ID, `{"name":"helper","capacity":4,"capabilities":["help"]}`)
			if mode == "deaf" {
				hang()
			}
		case "ping":
			respond(m.ID, `{}`)
		case "task/cancel":
			if id := waiting[m.Params.TaskID]; id != nil {
				refuse(id, 1, "cancelled", "null")
			}
		case "task/run":
			work(m, waiting)
		}
	}
	if mode == "stubborn" {
		hang()
	}
}

func work(m message, waiting map[string]json.RawMessage) {
	var payload struct {
		Do   string `json:"do"`
		Text string `json:"text"`
	}
	json.Unmarshal(m.Params.Task.Payload, &payload)
	switch payload.Do {
	case "crash":
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
	case "crash_once":
		if m.Params.Task.Attempt == 1 {
			os.Exit(1)
		}
		respond(m.ID, `"second"`)
	case "wait": // answered when the task is cancelled
		waiting[m.Params.Task.ID] = m.ID
	case "hang":
		hang()
	case "noise":
		fmt.Println("Loading model...")
		respond(m.ID, `"after noise"`)
	case "much_noise":
		for range 10 * noiseLinesMax {
			fmt.Println("noise")
		}
		hang()
	case "long_line":
		chunk := strings.Repeat("x", 1<<20)
		for range lineBytesMax>>20 + 1 {
			fmt.Print(chunk)
		}
		hang()
	case "large":
		respond(m.ID, `"`+strings.Repeat("x", api.MaxResultBytes)+`"`)
	case "error":
		refuse(m.ID, 7, payload.Text, `{"code":"no_luck","final":true}`)
	case "progress":
		fmt.Printf(`{"jsonrpc":"2.0","method":"task/progress","params":{"task_id":%q,"progress":{"done":0.5}}}`+"\n", m.Params.Task.ID)
		waiting[m.Params.Task.ID] = m.ID
	case "env":
		encoded, _ := json.Marshal(os.Environ())
		respond(m.ID, string(encoded))
	default:
		respond(m.ID, string(m.Params.Task.Payload))
	}
}

// helperMCP is an MCP server. Its mode chooses the protocol revision: the later one
// (mcp_stateless), the earlier one (mcp_sessions), or the earlier one with a server that exits if
// the first request is not initialize (mcp_strict).
func helperMCP(mode string) {
	in := bufio.NewScanner(os.Stdin)
	initialized := false
	for in.Scan() {
		var m message
		if err := json.Unmarshal(in.Bytes(), &m); err != nil {
			panic(err)
		}
		stateless := mode == "mcp_stateless"
		var version string
		json.Unmarshal(m.Params.Meta[mcpMeta+"protocolVersion"], &version)
		switch {
		case mode == "mcp_strict" && !initialized && m.Method != "initialize":
			os.Exit(1)
		case m.ID == nil:
		case stateless && version != mcpStateless:
			refuse(m.ID, -32022, "the request does not name its revision", "null")
		case stateless && m.Method == "server/discover":
			respond(m.ID, `{"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}},"resultType":"complete"}`)
		case !stateless && m.Method == "initialize":
			initialized = true
			respond(m.ID, `{"protocolVersion":"2025-06-18","capabilities":{"tools":{}},"serverInfo":{"name":"helper","version":"1"}}`)
		case m.Method == "tools/list":
			respond(m.ID, `{"tools":[{"name":"shout","description":"Makes text loud."},{"name":"fail","description":"Fails."}]}`)
		case m.Method == "tools/call" && m.Params.Name == "shout":
			fmt.Printf(`{"jsonrpc":"2.0","method":"notifications/progress","params":{"progressToken":%s,"progress":1,"total":2}}`+"\n", m.Params.Meta["progressToken"])
			var arguments struct{ Text string }
			json.Unmarshal(m.Params.Arguments, &arguments)
			loud, _ := json.Marshal(strings.ToUpper(arguments.Text))
			respond(m.ID, fmt.Sprintf(`{"content":[{"type":"text","text":%s}],"structuredContent":{"loud":%s}}`, loud, loud))
		case m.Method == "tools/call" && m.Params.Name == "fail":
			respond(m.ID, `{"content":[{"type":"text","text":"out of luck"}],"isError":true}`)
		case m.Method == "tools/call":
			refuse(m.ID, rpcInvalidParams, "unknown tool "+m.Params.Name, "null")
		default:
			refuse(m.ID, rpcMethodNotFound, "unknown method", "null")
		}
	}
}
