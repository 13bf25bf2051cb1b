package pool

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// writeTimeout is the default of conn.timeout. Tests use less.
	writeTimeout = 10 * time.Second

	// noiseLinesMax is how many lines that are not messages a process may write to stdout during its
	// life.
	noiseLinesMax = 100
)

// Error codes of JSON-RPC.
const (
	rpcMethodNotFound = -32601
	rpcInvalidParams  = -32602
)

// errGone is the error of calls that the process can no longer answer.
var errGone = errors.New("the process is gone")

// rpcError is an error that the process answered with.
type rpcError struct {
	Code    int             `json:"code"`
	Message string          `json:"message"`
	Data    json.RawMessage `json:"data,omitempty"`
}

func (e *rpcError) Error() string { return fmt.Sprintf("error %d: %s", e.Code, e.Message) }

// outgoing is a message to a process. The order of its fields is part of the interface, because
// shell scripts find them with sed.
type outgoing struct {
	JSONRPC string    `json:"jsonrpc"`
	ID      any       `json:"id,omitempty"`
	Method  string    `json:"method,omitempty"`
	Params  any       `json:"params,omitempty"`
	Result  any       `json:"result,omitempty"`
	Error   *rpcError `json:"error,omitempty"`
}

// incoming is a message from a process: a request, a notification or a response.
type incoming struct {
	ID     json.RawMessage `json:"id"`
	Method string          `json:"method"`
	Params json.RawMessage `json:"params"`
	Result json.RawMessage `json:"result"`
	Error  *rpcError       `json:"error"`
}

// reply is the response to a call.
type reply struct {
	result json.RawMessage
	err    error // an *rpcError if the process answered with an error
}

// conn speaks JSON-RPC 2.0 with a process, one message per line. Its methods are safe for
// concurrent use.
type conn struct {
	process *process
	notify  func(method string, params json.RawMessage) // called by the reading goroutine
	gone    chan struct{}                               // closed when the process is gone and its whole output was read

	writing sync.Mutex    // held while a line is written
	timeout time.Duration // how long a write to stdin may block; guarded by writing

	mu     sync.Mutex
	calls  map[int64]chan reply // calls without a response, by id; nil once the process is gone; guarded by mu
	lastID int64                // guarded by mu
}

// newConn starts a goroutine that reads stdout. When the process ends, the goroutine closes stdout
// and ends too.
func newConn(p *process, notify func(string, json.RawMessage), logger *slog.Logger) *conn {
	c := &conn{process: p, notify: notify, gone: make(chan struct{}), timeout: writeTimeout, calls: map[int64]chan reply{}}
	go func() {
		if !service.Do(logger, c.read) {
			p.kill(deathPanic)
		}
		c.end()
	}()
	return c
}

// send sends a request. The channel response receives the reply. It is buffered, so sending the
// reply never blocks.
func (c *conn) send(method string, params any) (id int64, response chan reply, err error) {
	response = make(chan reply, 1)
	c.mu.Lock()
	if c.calls == nil {
		c.mu.Unlock()
		return 0, nil, errGone
	}
	c.lastID++
	id = c.lastID
	c.calls[id] = response
	c.mu.Unlock()
	if err := c.write(&outgoing{ID: id, Method: method, Params: params}); err != nil {
		c.forget(id)
		return 0, nil, err
	}
	return id, response, nil
}

// forget makes the connection drop the response to a call.
func (c *conn) forget(id int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.calls, id)
}

// call sends a request, waits for the response and decodes it into result.
func (c *conn) call(ctx context.Context, method string, params, result any) error {
	id, response, err := c.send(method, params)
	if err != nil {
		return err
	}
	select {
	case r := <-response:
		if r.err != nil {
			return r.err
		}
		if err := json.Unmarshal(r.result, result); err != nil {
			return api.Errorf(api.KindInvalid, "answer to %s: %v", method, err)
		}
		return nil
	case <-ctx.Done():
		c.forget(id)
		return fmt.Errorf("no answer to %s: %w", method, ctx.Err())
	}
}

// tell sends a notification.
func (c *conn) tell(method string, params any) error {
	return c.write(&outgoing{Method: method, Params: params})
}

// write writes one message. It kills a process that does not read its stdin, because such a process
// would block all writers.
func (c *conn) write(m *outgoing) error {
	m.JSONRPC = "2.0"
	c.writing.Lock()
	defer c.writing.Unlock()
	line, err := encode(m)
	if err != nil {
		return api.Errorf(api.KindInvalid, "%s cannot be encoded: %v", m.Method, err)
	}
	_ = c.process.stdin.SetWriteDeadline(time.Now().Add(c.timeout))
	if _, err := c.process.stdin.Write(line); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			c.process.kill(deathStuck)
		}
		return errGone
	}
	return nil
}

// encode returns v as a line of JSON. Unlike json.Marshal it does not escape <, > and &, because
// shell scripts read the line too.
func encode(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

// read handles messages until stdout ends, and then waits for the end of the process.
func (c *conn) read() {
	in := bufio.NewReaderSize(c.process.stdout, 64<<10)
	noise := 0
	for {
		line, err := readLine(in)
		if err == nil && !c.receive(line) {
			noise++
		}
		if errors.Is(err, errLineTooLong) || noise > noiseLinesMax {
			c.process.kill(deathOutput)
			_, _ = io.Copy(io.Discard, in)
		}
		if err != nil || noise > noiseLinesMax {
			break
		}
	}
}

// end waits for the end of the process, and fails the open calls.
func (c *conn) end() {
	// A process that has closed its stdout is of no use any more.
	if !c.process.endsWithin(silentWithin, nil) {
		c.process.kill(deathOutput)
		<-c.process.ended
	}
	c.process.stdout.Close()
	c.mu.Lock()
	calls := c.calls
	c.calls = nil
	c.mu.Unlock()
	for _, response := range calls {
		response <- reply{err: errGone}
	}
	close(c.gone)
}

var errLineTooLong = fmt.Errorf("a line is longer than %d bytes", lineBytesMax)

// readLine returns the next line. The caller owns it.
func readLine(in *bufio.Reader) ([]byte, error) {
	var line []byte
	for {
		piece, err := in.ReadSlice('\n')
		if len(line)+len(piece) > lineBytesMax {
			return nil, errLineTooLong
		}
		line = append(line, piece...)
		if !errors.Is(err, bufio.ErrBufferFull) {
			return line, err
		}
	}
}

// receive handles one line and reports whether it was a message.
func (c *conn) receive(line []byte) bool {
	if line = bytes.TrimSpace(line); len(line) == 0 {
		return true
	}
	var m incoming
	if err := json.Unmarshal(line, &m); err != nil {
		return false
	}
	switch hasID := len(m.ID) > 0 && string(m.ID) != "null"; {
	case m.Method != "" && !hasID:
		c.notify(m.Method, m.Params)
	case m.Method == "ping":
		_ = c.write(&outgoing{ID: m.ID, Result: struct{}{}}) // if this fails, reading ends as well
	case m.Method != "":
		_ = c.write(&outgoing{ID: m.ID, Error: &rpcError{Code: rpcMethodNotFound, Message: "not offered: " + m.Method}})
	case hasID && (m.Result != nil || m.Error != nil):
		var id int64
		if json.Unmarshal(m.ID, &id) != nil {
			return false
		}
		c.mu.Lock()
		response := c.calls[id]
		delete(c.calls, id)
		c.mu.Unlock()
		if response == nil {
			return true // the caller has given up
		}
		r := reply{result: m.Result}
		if m.Error != nil {
			r = reply{err: m.Error}
		}
		response <- r
	default:
		return false
	}
	return true
}
