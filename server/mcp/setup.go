package mcpserver

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	sdk "github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/vectord/vectord/api"
)

// The sets of tools. The list of tools is part of every conversation with a model, so a client gets
// only the sets that it asks for. It may still call the other tools.
const (
	ToolsMemory      = "memory"
	ToolsCollections = "collections"
	ToolsTasks       = "tasks"
	ToolsAll         = "all"
)

// Setup is what the user of a client has chosen, so that its model need not know it. It is the
// query of the endpoint's URL.
type Setup struct {
	Tools string // names of sets, with commas between them; empty: ToolsMemory
	// User and Project own the memories of the tools in ToolsMemory. Project is their agent_id. A
	// token's own scope takes precedence.
	User, Project string
	Collection    string // of these memories; empty: api.DefaultMemoryCollection
	TimeZone      string // see api.ParseTimeZone
}

func (s *Setup) parameters() map[string]*string {
	return map[string]*string{"tools": &s.Tools, "user": &s.User, "project": &s.Project, "collection": &s.Collection, "time_zone": &s.TimeZone}
}

func (s *Setup) query() string {
	query := url.Values{}
	for name, value := range s.parameters() {
		if *value != "" {
			query.Set(name, *value)
		}
	}
	return query.Encode()
}

// parseSetup reads the parameters that it knows. Package server refuses unknown ones.
func parseSetup(query url.Values) (s Setup, err error) {
	for name, value := range s.parameters() {
		if *value = query.Get(name); *value == "" && query.Has(name) { // a variable was not set
			return s, api.Errorf(api.KindUnprocessable, "%s: is empty", name)
		}
	}
	return s, s.Check()
}

// Check returns an error unless the setup is valid.
func (s *Setup) Check() error {
	for set := range strings.SplitSeq(cmp.Or(s.Tools, ToolsMemory), ",") {
		if !slices.Contains([]string{ToolsMemory, ToolsCollections, ToolsTasks, ToolsAll}, set) {
			return api.Errorf(api.KindUnprocessable, "tools: expected memory, collections, tasks or all, got %s", api.Excerpt(set))
		}
	}
	if _, err := api.ParseTimeZone(s.TimeZone); err != nil {
		return err
	}
	return cmp.Or(api.CheckCollectionOrPart(cmp.Or(s.Collection, api.DefaultMemoryCollection)),
		api.CheckText("user", s.User, api.MaxMemoryScopeBytes), api.CheckText("project", s.Project, api.MaxMemoryScopeBytes))
}

// lists reports whether the client has asked for a set of tools.
func (s *Setup) lists(set string) bool {
	sets := strings.Split(cmp.Or(s.Tools, ToolsMemory), ",")
	return slices.Contains(sets, set) || slices.Contains(sets, ToolsAll)
}

// instructions has a line for each set of tools. Codex shows only the first 250 characters of the
// first line.
var instructions = [...]struct{ set, line string }{
	{ToolsMemory, "Long-term memory. Call recall before a task, and when the user refers to earlier work. " +
		"Call remember for a lasting fact: a preference, decision, convention or fix. Never store secrets. " +
		"search_documents finds the user's notes, manuals and code."},
	{ToolsTasks, "To have work done, call submit_task; it goes to the agent that can do it best. " +
		"To work as an agent, call register_agent once, then lease_tasks in a loop. " +
		"While you work on a long task, call heartbeat_task before lease_expires_at. " +
		"Finish each task with complete_task or fail_task, or give it back with release_task or ask_question."},
	{ToolsCollections, "Collections hold points, which are vectors with payloads, and the memories of any owner."},
}

// narrow leaves only those tools and instructions in a result that the client has asked for.
func (s *Server) narrow(res sdk.Result, setup *Setup) {
	var lines []string
	for _, one := range instructions {
		if setup.lists(one.set) {
			lines = append(lines, one.line)
		}
	}
	switch r := res.(type) {
	case *sdk.InitializeResult:
		r.Instructions = strings.Join(lines, "\n")
	case *sdk.DiscoverResult:
		r.Instructions = strings.Join(lines, "\n")
	case *sdk.ListToolsResult:
		r.Tools = slices.DeleteFunc(slices.Clone(r.Tools), func(t *sdk.Tool) bool {
			set, own := s.sets[t.Name]
			return own && !setup.lists(set)
		})
	}
}
