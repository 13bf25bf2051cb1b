package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/cmd/vectord/internal/assistant"
	"github.com/vectord/vectord/cmd/vectord/internal/local"
	mcpserver "github.com/vectord/vectord/server/mcp"
)

const (
	hookTokens    = 500
	hookTimeout   = 2 * time.Second
	hookTokensMax = 2_000 // Codex cuts the output of a hook at 10,000 characters
	storeWithin   = 5 * time.Minute
)

// hookFlags say what a hook does.
type hookFlags struct {
	Remember  bool          `help:"Let the hook store each prompt and each reply."`
	Documents string        `help:"Let the hook also add the passages of this collection that fit a prompt." placeholder:"NAME"`
	Tokens    int           `help:"Budget for the memories of a prompt, up to 2000; default: 500." placeholder:"N"`
	Timeout   time.Duration `help:"After this time, the prompt goes on without memories; default: 2s." placeholder:"DURATION"`
}

func (f *hookFlags) check() error {
	if f.Timeout < 0 {
		return errors.New("--timeout must be positive")
	}
	return api.CheckRange("--tokens", cmp.Or(f.Tokens, hookTokens), api.MinRecallTokens, hookTokensMax)
}

// hookArgs returns the flags that were given.
func (f *hookFlags) hookArgs() (args []string) {
	if f.Remember {
		args = append(args, "--remember")
	}
	if f.Documents != "" {
		args = append(args, "--documents", f.Documents)
	}
	if f.Tokens != 0 {
		args = append(args, "--tokens", fmt.Sprint(f.Tokens))
	}
	if f.Timeout != 0 {
		args = append(args, "--timeout", f.Timeout.String())
	}
	return args
}

type mcpHookCmd struct {
	assistantFlags `embed:""`
	hookFlags      `embed:""`
	Store          bool `hidden:""` // only store the message; this is the process that Remember starts
}

// Help is shown by mcp hook --help.
func (mcpHookCmd) Help() string {
	return `Reads an event of Codex, Gemini CLI or Claude Code from stdin, and prints the memories that fit its prompt. The exit code
is always 0, because hosts drop the prompt after some others. Errors go to stderr. Example:

    echo '{"hook_event_name": "UserPromptSubmit", "prompt": "How do I run the tests?"}' | vectord mcp hook`
}

// Run returns within the timeout, whatever stdin and the server do.
func (c *mcpHookCmd) Run(s *session) error {
	if err := c.check(); err != nil {
		return err
	}
	c.Tokens, c.Timeout = cmp.Or(c.Tokens, hookTokens), cmp.Or(c.Timeout, hookTimeout)
	if c.Store {
		c.Timeout = storeWithin
	}
	ctx, cancel := context.WithTimeout(s.Ctx, c.Timeout)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		defer func() { // a panic would exit with 2
			if p := recover(); p != nil {
				ended <- fmt.Errorf("panic: %v", p)
			}
		}()
		ended <- c.handle(ctx, s)
	}()
	select {
	case err := <-ended:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("the hook has not finished within %v", c.Timeout)
}

func (c *mcpHookCmd) handle(ctx context.Context, s *session) (err error) {
	event, err := assistant.ReadEvent(s.Stdin)
	if err != nil {
		return err
	}
	setup, invalid := c.setup(cmp.Or(event.Folder, "."))
	attempts := 1
	if c.Store {
		attempts = client.DefaultAttempts
	}
	server, err := c.client(attempts)
	if err := cmp.Or(invalid, err); err != nil {
		return err
	}
	hook := assistant.Hook{Memories: server.Memories(), Collection: c.Collection, Sessions: c.sessions(), Out: s.Stdout}
	call := func(scope api.MemoryScope) error {
		q := api.RecallQuery{Scope: scope, Tokens: c.Tokens, Documents: c.Documents, TimeZone: setup.TimeZone}
		return hook.Recall(ctx, &event, q)
	}
	message, isNew := event.Said()
	if c.Store {
		said := api.Conversation{Messages: []api.Message{message}, Created: api.Datetime(time.Now().UnixMicro()), TimeZone: setup.TimeZone}
		call = func(scope api.MemoryScope) error {
			said.Scope = sessionScope(scope, event.Session)
			_, err := server.Memories().Remember(ctx, c.Collection, said)
			return err
		}
	} else if c.Remember && isNew {
		await := c.startStoring(&event)
		defer func() { err = errors.Join(err, await()) }()
	}
	callAsOwner := func() error {
		err := call(api.MemoryScope{UserID: setup.User, AgentID: setup.Project})
		if client.StatusOf(err) == http.StatusForbidden && c.User == "" { // a token for one user names that user
			err = call(api.MemoryScope{AgentID: setup.Project})
		}
		return err
	}
	if err = callAsOwner(); err != nil && c.Documents != "" { // a missing collection must not cost the memories
		c.Documents = ""
		err = cmp.Or(callAsOwner(), err)
	}
	return err
}

// sessionScope returns the scope of a session's messages. owner has its user and its project.
func sessionScope(owner api.MemoryScope, session string) api.MemoryScope {
	owner.SessionID = session
	if owner.AgentID == mcpserver.NoProject {
		owner.AgentID = ""
	}
	return owner
}

// sessions are in the user's cache, because the server may be far away, or forbid writes.
func (c *mcpHookCmd) sessions() assistant.Sessions {
	cache, err := os.UserCacheDir()
	if err != nil {
		return assistant.Sessions{}
	}
	return assistant.Sessions{Folder: filepath.Join(cache, "vectord", "sessions")}
}

// startStoring lets another process store the message of an event, so that it is not lost if the
// hook's time runs out or its host kills it. await returns that process's error.
func (c *mcpHookCmd) startStoring(event *assistant.Event) (await func() error) {
	ended, stderr, err := c.startStoringProcess(event)
	if err != nil {
		return func() error { return fmt.Errorf("store the message: %w", err) }
	}

	return func() error {
		defer stderr.Close()
		<-ended
		if text, _ := io.ReadAll(io.NewSectionReader(stderr, 0, 4096)); len(text) > 0 {
			return fmt.Errorf("store the message: %s", text)
		}
		return nil
	}
}

// startStoringProcess starts the process of startStoring. The caller must close stderr, the file
// that gets the errors of that process.
func (c *mcpHookCmd) startStoringProcess(event *assistant.Event) (ended <-chan struct{}, stderr *os.File, err error) {
	flags, err := c.args()
	if err != nil {
		return nil, nil, err
	}
	environ := environWithoutSettings() // a flag may have overridden them
	if c.APIKeyFile == "" {
		environ = append(environ, "VECTORD_API_KEY="+c.APIKey) // arguments are public
	}

	stdin, err := nameless()
	if err != nil {
		return nil, nil, err
	}
	defer stdin.Close() // the process has a descriptor of its own
	if err := json.NewEncoder(io.NewOffsetWriter(stdin, 0)).Encode(event); err != nil {
		return nil, nil, err
	}

	stderr, err = nameless()
	if err != nil {
		return nil, nil, err
	}
	args := append([]string{"mcp", "hook", "--store"}, flags...)
	ended, err = local.Detach(&exec.Cmd{Args: args, Env: environ, Stdin: stdin, Stderr: stderr})
	if err != nil {
		return nil, nil, errors.Join(err, stderr.Close())
	}
	return ended, stderr, nil
}

// nameless returns a temporary file that vanishes when it is closed.
func nameless() (*os.File, error) {
	f, err := os.CreateTemp("", "vectord-")
	if err != nil {
		return nil, err
	}
	return f, os.Remove(f.Name())
}
