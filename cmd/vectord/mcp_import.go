package main

import (
	"cmp"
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

	// importHost resets these for each host.
	settled assistant.Settled
	skipped int
}

// importHost compares all sessions with the server before it stores one, because a fork may come
// before its original.
func (run *transcriptImport) importHost(home assistant.Home, host string) error {
	run.skipped, run.settled = 0, assistant.Settled{}
	sources, err := home.Transcripts(run.Ctx, host)
	if err != nil {
		run.skip(host, err)
	}

	var incomplete []assistant.Source
	err = run.each(sources, host+": comparing", func(source assistant.Source, t *assistant.Transcript) error {
		lacksSome, err := run.compare(t)
		if lacksSome {
			incomplete = append(incomplete, source)
		}
		return err
	})
	if err != nil {
		return err
	}

	sessions, messages := 0, 0
	err = run.each(incomplete, host+": storing", func(_ assistant.Source, t *assistant.Transcript) error {
		n, err := run.store(t)
		sessions, messages = sessions+min(n, 1), messages+n
		return err
	})
	if err != nil {
		return err
	}

	run.bar.Clear()
	_, err = fmt.Fprintf(run.Stdout, "%s: %s from %s, %d skipped\n", host, terminal.Counted(messages, "new message"),
		terminal.Counted(sessions, "session"), run.skipped)
	return err
}

// each calls f with the transcript of each source, and shows the progress. It skips the transcripts
// that it cannot read, or that the server refuses.
func (run *transcriptImport) each(sources []assistant.Source, step string, f func(assistant.Source, *assistant.Transcript) error) error {
	for i, source := range sources {
		run.bar.Show(fmt.Sprintf("%s %s session %d of %d", step, terminal.Bar(float64(i)/float64(len(sources))), i+1, len(sources)))
		t, err := source.Read(run.Ctx)
		if run.Ctx.Err() != nil {
			return run.Ctx.Err()
		}
		if err != nil {
			run.skip(source.Name, err)
			continue
		}

		err = f(source, t)
		if client.StatusOf(err) == http.StatusUnprocessableEntity {
			run.skip(source.Name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", source.Name, err)
		}
	}
	return nil
}

func (run *transcriptImport) skip(name string, err error) {
	run.skipped++
	run.bar.Clear()
	fmt.Fprintf(run.Stderr, "skipped %s: %v\n", terminal.Printable(name), err)
}

func (run *transcriptImport) scopeOf(t *assistant.Transcript) api.MemoryScope {
	return sessionScope(api.MemoryScope{UserID: run.setup.User, AgentID: projectOf(t.Folder)}, t.Session)
}

// compare notes the stored messages of a transcript, and reports whether the server lacks others.
func (run *transcriptImport) compare(t *assistant.Transcript) (lacksSome bool, err error) {
	if len(t.Messages) == 0 || run.onlyProject && projectOf(t.Folder) != run.setup.Project {
		return false, nil
	}

	stored, err := run.storedMessages(run.scopeOf(t))
	if client.StatusOf(err) == http.StatusForbidden && run.userIsGuess { // a token for one user names that user
		run.setup.User = ""
		stored, err = run.storedMessages(run.scopeOf(t))
	}
	if err != nil {
		return false, err
	}
	return run.settled.Add(t, stored), nil
}

// store returns how many messages of a transcript were new.
func (run *transcriptImport) store(t *assistant.Transcript) (n int, err error) {
	said := api.Conversation{Scope: run.scopeOf(t), TimeZone: run.setup.TimeZone}
	for _, said.Messages = range run.settled.Missing(t, importedBytesMax) {
		r, err := run.memories.Remember(run.Ctx, run.setup.Collection, said)
		if err != nil {
			return n, err
		}
		n += len(r.Messages)
	}
	return n, nil
}

func (run *transcriptImport) storedMessages(scope api.MemoryScope) (all []api.Memory, err error) {
	list := api.MemoryList{Scope: scope, Kind: api.MemoryMessage, IncludeSuperseded: new(true), Limit: api.MaxMemories,
		Select: api.Selection{Payload: true, Include: []string{"text", "role", "created_at", "metadata"}}}
	for {
		page, err := run.memories.List(run.Ctx, cmp.Or(run.setup.Collection, api.DefaultMemoryCollection), list)
		if client.StatusOf(err) == http.StatusNotFound { // the first message creates the collection
			return nil, nil
		}

		all, list.After = append(all, page.Memories...), page.Next
		if err != nil || page.Next == "" {
			return all, err
		}
	}
}
