package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
)

// memoriesCmd has the commands for memories.
type memoriesCmd struct {
	Add    memoriesAddCmd    `cmd:"" help:"Store a memory, and print its id. A missing collection is created."`
	List   memoriesListCmd   `cmd:"" help:"List memories and the messages of conversations, the newest first."`
	Search memoriesSearchCmd `cmd:"" help:"Find memories by their meaning."`
	Show   memoriesShowCmd   `cmd:"" help:"Show a memory and all memories that it has replaced."`
	Forget memoriesForgetCmd `cmd:"" help:"Delete memories."`
}

// Help is shown by memories --help.
func (memoriesCmd) Help() string {
	return `These commands, the clients and coding assistants use the collection "memories", unless you name another.

    vectord memories add "Ada is vegan" --user ada
    vectord memories search "what does she eat?" --user ada
    vectord memories list --collection notes`
}

// memoriesFlag names the collection of a command for memories.
type memoriesFlag struct {
	Collection string `help:"Collection with the memories." short:"c" default:"memories" placeholder:"NAME"`
}

// scopeFlags select the memories of a user, an agent, a session or a run.
type scopeFlags struct {
	User      selector `help:"Only memories of this user." placeholder:"ID"`
	Agent     selector `help:"Only memories of this agent." placeholder:"ID"`
	Session   selector `help:"Only memories of this session." placeholder:"ID"`
	RunID     selector `help:"Only memories of this run." placeholder:"ID" name:"run"`
	listFlags `embed:""`
}

func (f *scopeFlags) scope() api.MemoryScope {
	return api.MemoryScope{UserID: string(f.User), AgentID: string(f.Agent), SessionID: string(f.Session), RunID: string(f.RunID)}
}

// memoryLine is a memory as the commands print it in JSON.
type memoryLine struct {
	ID      api.PointID     `json:"id"`
	Score   *float64        `json:"score,omitempty"`
	Payload json.RawMessage `json:"payload"`
}

func (l *listing) addMemory(m *api.Memory, score *float64) error {
	state := ""
	if m.Pinned {
		state = "pinned"
	}
	if m.SupersededBy != nil {
		state = "replaced by " + string(m.SupersededBy.AppendJSON(nil))
	}
	text := m.Text
	if m.Kind == api.MemoryMessage && m.Role != "" {
		text = m.Role + ": " + text
	}
	cells := []any{*m.ID, text, age(api.Timestamp(m.Created / 1000)), m.Scope.UserID, m.Scope.AgentID, state}
	if score != nil {
		cells = slices.Insert(cells, 1, any(twoDecimals(*score)))
	}
	return l.add(memoryLine{*m.ID, score, m.Payload}, cells...)
}

type memoriesAddCmd struct {
	memoriesFlag `embed:""`
	Text         string   `arg:"" help:"What to remember."`
	User         selector `help:"The user to whom it belongs." placeholder:"ID"`
	Agent        selector `help:"The agent to which it belongs." placeholder:"ID"`
	Session      selector `help:"The session to which it belongs." placeholder:"ID"`
	RunID        selector `help:"The run to which it belongs." placeholder:"ID" name:"run"`
	Kind         string   `help:"A fact (semantic), an event (episodic), or how to do something (procedural)." enum:"semantic,episodic,procedural" default:"semantic"`
	Importance   *float64 `help:"From 0 to 1; default: 0.5." placeholder:"N"`
	Pinned       bool     `help:"The memory never ages or expires."`
	serverFlags  `embed:""`
}

// Run stores the memory.
func (c *memoriesAddCmd) Run(s *session, server *client.Client) error {
	memories := []api.Memory{{Text: c.Text, Kind: api.MemoryKind(c.Kind), Importance: c.Importance, Pinned: c.Pinned,
		Scope: api.MemoryScope{UserID: string(c.User), AgentID: string(c.Agent), SessionID: string(c.Session), RunID: string(c.RunID)}}}
	// Store first, because a token for memories may not look at their collection.
	results, err := server.Memories().Store(s.Ctx, c.Collection, memories, nil, api.WriteOptions{})
	if client.StatusOf(err) == http.StatusNotFound {
		if err = importer.EnsureTextCollection(s.Ctx, server, c.Collection, s.Stderr); err == nil {
			results, err = server.Memories().Store(s.Ctx, c.Collection, memories, nil, api.WriteOptions{})
		}
	}
	if err != nil {
		return err
	}

	if c.User == "" {
		c.noteShared(s, server, results[0].ID)
	}
	_, err = fmt.Fprintln(s.Stdout, results[0].ID)
	return err
}

// noteShared says so if every user recalls a memory. It reads the stored scope, because a token may
// have added an owner.
func (c *memoriesAddCmd) noteShared(s *session, server *client.Client, id api.PointID) {
	stored, err := server.Memories().History(s.Ctx, c.Collection, id)
	if err != nil || len(stored) == 0 { // this is only advice
		return
	}

	switch scope := stored[0].Scope; scope {
	case api.MemoryScope{}:
		fmt.Fprintln(s.Stderr, "note: without --user, the memory is shared with all users")
	case api.MemoryScope{AgentID: scope.AgentID}:
		fmt.Fprintln(s.Stderr, "note: without --user, the memory is shared with all users of its agent")
	}
}

type memoriesListCmd struct {
	memoriesFlag `embed:""`
	Limit        int `help:"Maximum number of memories; 0 means all." default:"20"`
	scopeFlags   `embed:""`
	All          bool `help:"List replaced memories too."`
	NoMessages   bool `help:"Leave out the messages of conversations."`
	serverFlags  `embed:""`
}

// Run prints the memories.
func (c *memoriesListCmd) Run(s *session, server *client.Client) error {
	if c.Limit < 0 {
		return fmt.Errorf("--limit: %d is negative", c.Limit)
	}
	list, after := c.listing(s, "MEMORY", "TEXT", "AGE", "USER", "AGENT", "STATE"), ""
	for left := cmp.Or(c.Limit, math.MaxInt); left > 0; {
		page, err := server.Memories().List(s.Ctx, c.Collection, api.MemoryList{Scope: c.scope(), AllUsers: c.User == "", IncludeSuperseded: &c.All,
			IncludeMessages: !c.NoMessages, Limit: min(left, api.MaxMemories), After: after})
		if c.Collection == api.DefaultMemoryCollection && api.KindOf(err) == api.KindNotFound {
			break // the first memory creates it
		}
		if err != nil {
			return err
		}
		for i := range page.Memories {
			if err := list.addMemory(&page.Memories[i], nil); err != nil {
				return err
			}
		}
		if after = page.Next; after == "" {
			break
		}
		left -= len(page.Memories)
	}
	if err := list.end("no memories"); err != nil {
		return err
	}
	if after != "" && !c.JSON {
		fmt.Fprintln(s.Stderr, "there may be more; --limit 0 lists all")
	}
	return nil
}

type memoriesSearchCmd struct {
	memoriesFlag `embed:""`
	Limit        int `help:"Maximum number of memories." default:"20"`
	scopeFlags   `embed:""`
	Text         string `arg:"" help:"What to look for."`
	serverFlags  `embed:""`
}

// Run prints the nearest memories.
func (c *memoriesSearchCmd) Run(s *session, server *client.Client) error {
	if c.Limit < 1 {
		return fmt.Errorf("--limit: %d is not positive", c.Limit)
	}
	hits, err := server.Memories().Search(s.Ctx, c.Collection, api.MemoryQuery{Text: c.Text, Scope: c.scope(), AllUsers: c.User == "", Limit: c.Limit})
	if err != nil {
		return err
	}
	list := c.listing(s, "MEMORY", "SCORE", "TEXT", "AGE", "USER", "AGENT", "STATE")
	for i := range hits {
		if err := list.addMemory(&hits[i].Memory, &hits[i].Score); err != nil {
			return err
		}
	}
	return list.end("no memories")
}

type memoriesShowCmd struct {
	memoriesFlag `embed:""`
	ID           string `arg:"" help:"Id of the memory."`
	listFlags    `embed:""`
	serverFlags  `embed:""`
}

// Run prints the memory, and then those that it has replaced.
func (c *memoriesShowCmd) Run(s *session, server *client.Client) error {
	id, err := api.ParsePointID(c.ID)
	if err != nil {
		return err
	}
	records, err := server.Memories().History(s.Ctx, c.Collection, id)
	if err != nil {
		return err
	}
	if len(records) == 0 {
		return fmt.Errorf("collection %q has no memory %s", c.Collection, id)
	}
	for i, r := range records {
		line := memoryLine{ID: *r.ID, Payload: r.Payload}
		if c.JSON {
			if err := c.listing(s).add(line); err != nil {
				return err
			}
			continue
		}
		if i > 0 {
			fmt.Fprintln(s.Stdout, "\nIt replaced:")
		}
		fmt.Fprintln(s.Stdout, r.ID)
		if err := fieldsOf(s, line.Payload); err != nil {
			return err
		}
	}
	return nil
}

type memoriesForgetCmd struct {
	memoriesFlag `embed:""`
	IDs          []string `arg:"" optional:"" help:"Ids of the memories." name:"id"`
	History      bool     `help:"Delete what they have replaced too."`
	User         selector `help:"Instead of ids: all memories and messages of this user, also pinned ones." placeholder:"ID"`
	Agent        selector `help:"With --user: only those of this agent or project." placeholder:"ID"`
	Session      selector `help:"With --user: only this session, with its facts." placeholder:"ID"`
	serverFlags  `embed:""`
}

// Validate refuses a selection that is not clear. kong calls it.
func (c *memoriesForgetCmd) Validate() error {
	if (len(c.IDs) == 0) == (c.User == "") || c.User == "" && c.Agent+c.Session != "" {
		return errors.New("give either ids or --user")
	}
	return nil
}

// Run deletes the memories.
func (c *memoriesForgetCmd) Run(s *session, server *client.Client) error {
	n, err := c.forget(s.Ctx, server.Memories())
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(s.Stdout, "forgotten %d\n", n)
	return err
}

func (c *memoriesForgetCmd) forget(ctx context.Context, memories api.Memories) (deleted int, err error) {
	if c.User != "" {
		return memories.ForgetAll(ctx, c.Collection, api.MemorySelector{IncludePinned: true,
			Scope: api.MemoryScope{UserID: string(c.User), AgentID: string(c.Agent), SessionID: string(c.Session)}})
	}
	ids := make([]api.PointID, len(c.IDs))
	for i := range ids {
		if ids[i], err = api.ParsePointID(c.IDs[i]); err != nil {
			return 0, err
		}
	}
	return memories.Forget(ctx, c.Collection, api.MemorySelector{IDs: ids, History: c.History})
}
