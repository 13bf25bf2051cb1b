package upload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/convert"
	"github.com/vectord/vectord/internal/admission"
)

// outputBytesMax is the size of the longest text, if JSON must escape each of its bytes.
const outputBytesMax = 6*api.MaxDocumentTextBytes + 1<<20

// Converter reads PDF and office files, each in a process of its own. Its methods may be called
// concurrently.
type Converter struct {
	command []string
	budget  *budget
	turns   *admission.Turns[struct{}] // at the only resource, the processes

	waitTimeout, readTimeout time.Duration
}

// NewConverter returns a Converter whose processes run a command, which must call Serve.
func NewConverter(command []string, server Memory) *Converter {
	b := newBudget(server, runtime.GOMAXPROCS(0))
	return &Converter{command: command, budget: b, turns: admission.NewTurns[struct{}](b.processes),
		waitTimeout: api.DocumentFileWait, readTimeout: api.DocumentFileTimeout}
}

// Convert returns the document of a file. The files of one client wait for each other, and clients
// take turns. The error has KindOverloaded if the turn does not come soon enough, and KindInvalid
// or KindTooLarge if the file cannot be read. When Convert returns, its process has ended.
func (c *Converter) Convert(ctx context.Context, client string, f api.DocumentFile) (api.NewDocument, error) {
	content, err := c.read(ctx, client, f)
	if err != nil {
		return api.NewDocument{}, err
	}
	return documentOf(ctx, f, content)
}

// read waits for the turn of a client, and reads its file.
func (c *Converter) read(ctx context.Context, client string, f api.DocumentFile) (convert.Document, error) {
	busy := &api.Error{Kind: api.KindOverloaded, RetryAfter: time.Second,
		Text: fmt.Sprintf("the server has been reading other files for %v", c.waitTimeout)}
	waiting, cancel := context.WithTimeoutCause(ctx, c.waitTimeout, busy)
	defer cancel()
	leave, err := c.turns.Enter(waiting, struct{}{}, client)
	if err != nil {
		return convert.Document{}, err
	}
	defer leave()

	late := api.Errorf(api.KindTooLarge, "%s took longer than %v to read", f.Name, c.readTimeout)
	reading, cancel := context.WithTimeoutCause(ctx, c.readTimeout, late)
	defer cancel()
	return c.run(reading, f)
}

// run lets a new process read a file, and kills it when ctx ends.
func (c *Converter) run(ctx context.Context, f api.DocumentFile) (convert.Document, error) {
	memoryBytes := c.budget.take()
	defer c.budget.release(memoryBytes)
	header, err := json.Marshal(job{Name: f.Name, Bytes: len(f.Content), MemoryBytes: memoryBytes})
	if err != nil {
		return convert.Document{}, err
	}

	output := &boundedBuffer{left: outputBytesMax}
	process := exec.CommandContext(ctx, c.command[0], c.command[1:]...)
	process.Env = processEnv()
	process.Stdin = io.MultiReader(bytes.NewReader(header), bytes.NewReader(f.Content))
	process.Stdout = output
	err = process.Run()

	exit, failed := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return convert.Document{}, context.Cause(ctx)
	case failed && exit.ExitCode() == exitNoMemory:
		return convert.Document{}, api.Errorf(api.KindTooLarge, "%s needs more than the %d MiB of memory that this server "+
			"has for a file: use vectord import, or raise --memory-limit", f.Name, memoryBytes>>20)
	case failed:
		return convert.Document{}, api.Errorf(api.KindInvalid, "%s is damaged or too large: its reader ended with %v", f.Name, exit)
	case err != nil:
		return convert.Document{}, fmt.Errorf("run the reader of %s: %w", f.Name, err)
	}

	var r result
	if err := json.Unmarshal(output.content, &r); err != nil {
		return convert.Document{}, fmt.Errorf("decode the text of %s: %w", f.Name, err)
	}
	if r.Problem != "" {
		return convert.Document{}, api.Errorf(r.Kind, "%s %s", f.Name, r.Problem)
	}
	return r.Content, nil
}

// processEnv returns the environment of a process. It has only what leads to the cache folder,
// because the server's own has keys.
func processEnv() []string {
	env := []string{"GOMAXPROCS=2"} // one reads, and the other watches the memory
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); name == "HOME" || name == "XDG_CACHE_HOME" {
			env = append(env, variable)
		}
	}
	return env
}

// boundedBuffer collects up to left more bytes.
type boundedBuffer struct {
	content []byte
	left    int
}

// Write implements io.Writer.
func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(p) > b.left {
		return 0, io.ErrShortBuffer
	}
	b.content, b.left = append(b.content, p...), b.left-len(p)
	return len(p), nil
}
