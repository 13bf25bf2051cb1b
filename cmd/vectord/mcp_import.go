package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/cmd/vectord/internal/assistant"
	"github.com/vectord/vectord/internal/terminal"
	mcpserver "github.com/vectord/vectord/server/mcp"
)

// importedBytesMax limits the messages of one request, so that it is embedded within seconds.
const importedBytesMax = 100_000

type mcpImportCmd struct {
	hostsArg       `embed:""`
	assistantFlags `embed:""`
}

// Help is shown by mcp import --help.
func (mcpImportCmd) Help() string {
	return `Stores the prompts and replies of the sessions that assistants keep on this machine, each in its project. It leaves out what
the hook leaves out, such as attached files and the work of sub-agents. A second run adds only what is new. With --project, it
imports only the sessions of that folder. Storing takes about a minute for each megabyte of text.`
}

// Run imports each transcript. It skips the unreadable ones.
func (c *mcpImportCmd) Run(s *session) error {
	if c.namesProject() {
		return fmt.Errorf("--project: expected a folder, such as ./%s", c.Project)
	}
	home, hosts, err := c.hosts()
	if err != nil {
		return err
	}
	setup, err := c.setup(".")
	if err != nil {
		return err
	}
	server, err := c.client(client.DefaultAttempts)
	if err != nil {
		return err
	}

	run := &transcriptImport{session: s, memories: server.Memories(), setup: setup, onlyProject: c.Project != "",
		userIsGuess: c.User == "", bar: terminal.NewProgress(s.Stderr)}
	defer run.bar.Clear()
	for _, host := range hosts {
		if err := run.importHost(home, host); err != nil {
			return err
		}
	}
	return nil
}

type transcriptImport struct {
	*session
	memories    api.Memories
	setup       mcpserver.Setup
	onlyProject bool // that of setup
	userIsGuess bool
	bar         *terminal.Progress
}

func (run *transcriptImport) importHost(home assistant.Home, host string) error {
	skipped := 0
	skip := func(name string, err error) {
		skipped++
		run.bar.Clear()
		fmt.Fprintf(run.Stderr, "skipped %s: %v\n", terminal.Printable(name), err)
	}

	sources, err := home.Transcripts(run.Ctx, host)
	if err != nil {
		skip(host, err)
	}

	sessions, messages := 0, 0
	for i, source := range sources {
		run.bar.Show(fmt.Sprintf("%s %s session %d of %d", host, terminal.Bar(float64(i)/float64(len(sources))), i+1, len(sources)))
		t, err := source.Read(run.Ctx)
		if run.Ctx.Err() != nil {
			return run.Ctx.Err()
		}
		if err != nil {
			skip(source.Name, err)
			continue
		}

		n, err := run.store(run.Ctx, t)
		if client.StatusOf(err) == http.StatusUnprocessableEntity {
			skip(source.Name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", source.Name, err)
		}
		sessions, messages = sessions+min(n, 1), messages+n
	}

	run.bar.Clear()
	_, err = fmt.Fprintf(run.Stdout, "%s: %s from %s, %d skipped\n", host, terminal.Counted(messages, "new message"),
		terminal.Counted(sessions, "session"), skipped)
	return err
}

// store returns how many messages of a transcript were new.
func (run *transcriptImport) store(ctx context.Context, t *assistant.Transcript) (n int, err error) {
	project := projectOf(t.Folder)
	if len(t.Messages) == 0 || run.onlyProject && project != run.setup.Project {
		return 0, nil
	}

	scope := sessionScope(api.MemoryScope{UserID: run.setup.User, AgentID: project}, t.Session)
	stored, err := run.storedMessages(ctx, scope)
	if client.StatusOf(err) == http.StatusForbidden && run.userIsGuess { // a token for one user names that user
		scope.UserID = ""
		stored, err = run.storedMessages(ctx, scope)
	}
	if err != nil {
		return 0, err
	}

	for _, messages := range t.Missing(stored, importedBytesMax) {
		r, err := run.memories.Remember(ctx, run.setup.Collection, api.Conversation{Messages: messages, Scope: scope, TimeZone: run.setup.TimeZone})
		if err != nil {
			return n, err
		}
		n += len(r.Messages)
	}
	return n, nil
}

func (run *transcriptImport) storedMessages(ctx context.Context, scope api.MemoryScope) (all []api.Memory, err error) {
	list := api.MemoryList{Scope: scope, Kind: api.MemoryMessage, IncludeSuperseded: new(true), Limit: api.MaxMemories,
		Select: api.Selection{Payload: true, Include: []string{"text", "role", "created_at"}}}
	for {
		page, err := run.memories.List(ctx, cmp.Or(run.setup.Collection, api.DefaultMemoryCollection), list)
		if client.StatusOf(err) == http.StatusNotFound { // the first message creates the collection
			return nil, nil
		}

		all, list.After = append(all, page.Memories...), page.Next
		if err != nil || page.Next == "" {
			return all, err
		}
	}
}
