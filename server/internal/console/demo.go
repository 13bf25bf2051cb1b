package console

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/docs"
	"github.com/vectord/vectord/internal/backend"
)

// The names of what the demo creates.
const (
	Collection = "manual"
	Queue      = "demo"
)

// madeBy marks the collection and the agents of the demo, so that a later call can tell them from
// those of the user. Queues have no place for a mark. The queue is the demo's own if one of the
// others exists, because the collection is created before it and deleted after it.
const (
	madeByKey = "made_by"
	madeBy    = "vectord's demo"
)

// folder begins the names of the manual's documents.
const folder = "docs/"

// metadata is the metadata of the collection.
type metadata struct {
	MadeBy string `json:"made_by"`
}

// IsDemo reports whether the demo has created a collection.
func IsDemo(info *api.CollectionInfo) bool {
	var m metadata
	return json.Unmarshal(info.Config.Metadata, &m) == nil && m.MadeBy == madeBy
}

// agents are the agents of the demo. Their texts say what they do in the words of the tasks.
var agents = []Agent{
	{ID: "mechanic", Text: "repair cars, motorcycles and bicycles, change tires, brakes and oil"},
	{ID: "translator", Text: "translate letters, contracts and other texts into French, German or Spanish"},
	{ID: "cook", Text: "cook dinner, bake bread and cakes, write recipes and plan menus"},
}

// tasks are suggestions of tasks, each with the agent that suits it.
var tasks = []Task{
	{Text: "put this letter into French", AgentID: "translator"},
	{Text: "my car makes a strange noise when I brake", AgentID: "mechanic"},
	{Text: "I need a dessert for eight guests", AgentID: "cook"},
}

// questions are questions that the manual answers, with the titles of the sections that do. A test
// checks that one of the first three hits is from there.
var questions = []struct{ text, title string }{
	{"How do I make a backup?", "Backups"},
	{"Can I run a task every night?", "Schedules"},
	{"How do I replace a node of a cluster?", "Add, remove and move nodes"},
	{"How do I roll out a feature gradually?", "Roll out in steps"},
	{"How do I move my data from Qdrant?", "Moving from Qdrant"},
	{"How do I give my coding assistant a memory?", "A memory for your coding assistant"},
}

// Content is the response to POST /demo: what the demo has created, and what to try with it.
type Content struct {
	Collection string   `json:"collection"`
	Passages   int      `json:"passages"`
	Queue      string   `json:"queue"`
	Agents     []Agent  `json:"agents"`
	Questions  []string `json:"questions"` // that the collection answers
	Tasks      []Task   `json:"tasks"`
}

// Agent is an agent of the demo.
type Agent struct {
	ID   string `json:"agent_id"`
	Text string `json:"text"` // what it does
}

// Task is a task to try.
type Task struct {
	Text    string `json:"text"`
	AgentID string `json:"agent_id"` // the agent that suits it
}

// Demo is the example in one server.
type Demo struct {
	Engine interface {
		backend.Collections
		backend.Documents
	}
	Scheduler backend.Scheduler
}

// Load loads the manual and registers the agents. If the demo exists already, Load adds what is
// missing. It returns an error and changes nothing if there is a collection, a queue or an agent
// with one of the names that the demo has not made.
func (d Demo) Load(ctx context.Context) (Content, error) {
	own, err := d.look(ctx)
	if err != nil {
		return Content{}, err
	}
	if !own.collection {
		if err := d.createCollection(ctx); err != nil {
			return Content{}, err
		}
	}
	passages, err := d.loadManual(ctx)
	if err != nil {
		return Content{}, err
	}
	if err := d.loadAgents(ctx); err != nil {
		return Content{}, err
	}
	c := Content{Collection: Collection, Passages: passages, Queue: Queue, Agents: agents, Tasks: tasks}
	for _, q := range questions {
		c.Questions = append(c.Questions, q.text)
	}
	return c, nil
}

// existing says which parts of the demo exist.
type existing struct {
	collection bool
	queue      bool
	agents     []string
}

// look returns the parts of the demo that exist. It returns an error if one of them is not the
// demo's own.
func (d Demo) look(ctx context.Context) (own existing, err error) {
	taken := func(what, name string) error {
		return api.Errorf(api.KindConflict,
			"there is a %s %q that the demo has not made: rename or delete it first", what, name)
	}
	info, err := d.Engine.CollectionInfo(Collection)
	switch {
	case err == nil:
		own.collection = true
		if !IsDemo(&info) || d.Engine.ResolveAlias(Collection) != Collection {
			return own, taken("collection", Collection)
		}
	case api.KindOf(err) != api.KindNotFound:
		return own, err
	}
	for i := range agents {
		a, err := d.Scheduler.Agents().Get(ctx, agents[i].ID)
		switch {
		case api.CodeOf(err) == api.CodeAgentNotFound:
			continue
		case err != nil:
			return own, err
		case a.Labels[madeByKey] != madeBy:
			return own, taken("agent", agents[i].ID)
		}
		own.agents = append(own.agents, a.ID)
	}
	_, err = d.Scheduler.Queues().Get(ctx, Queue)
	if api.CodeOf(err) == api.CodeQueueNotFound {
		return own, nil
	}
	if err == nil && !own.collection && own.agents == nil {
		return own, taken("queue", Queue)
	}
	own.queue = true
	return own, err
}

// loadManual stores the pages of the manual, and returns the number of their passages. It does not
// wait for the vectors, which take up to a minute: words alone answer the suggested questions.
func (d Demo) loadManual(ctx context.Context) (passages int, err error) {
	files, err := fs.Glob(docs.Pages, "*/*.md")
	if err != nil {
		return 0, err
	}
	pages := make([]api.NewDocument, len(files))
	for i, file := range files {
		text, err := docs.Pages.ReadFile(file)
		if err != nil {
			return 0, err
		}
		pages[i] = api.NewDocument{Name: folder + file, Text: string(text)}
	}
	results, err := d.Engine.StoreDocuments(ctx, Collection, pages, api.DocumentOptions{NoWait: true})
	if err != nil {
		return 0, err
	}
	for _, r := range results {
		passages += r.Passages
	}
	return passages, d.deleteOtherPages(ctx, pages)
}

// deleteOtherPages deletes the pages that the manual no longer has.
func (d Demo) deleteOtherPages(ctx context.Context, pages []api.NewDocument) error {
	stored, err := d.Engine.ListDocuments(ctx, Collection, api.DocumentList{Prefix: folder, Limit: api.MaxDocumentList})
	if err != nil {
		return err
	}
	for _, old := range stored.Documents {
		if slices.ContainsFunc(pages, func(p api.NewDocument) bool { return p.Name == old.Name }) {
			continue
		}
		if _, err := d.Engine.DeleteDocuments(ctx, Collection, []string{old.Name}); err != nil {
			return err
		}
	}
	return nil
}

// vectorSize is the number of components of the vectors. The built-in sentence encoder makes such
// vectors.
const vectorSize = 384

func (d Demo) createCollection(ctx context.Context) error {
	config := api.DefaultCollectionConfig(vectorSize, api.Cosine)
	var err error
	if config.Metadata, err = json.Marshal(metadata{MadeBy: madeBy}); err != nil {
		return err
	}
	return d.Engine.CreateCollection(ctx, Collection, config)
}

// loadAgents registers the agents. This also creates the queue. Nobody sends heartbeats for them,
// so they stay active for as long as possible.
func (d Demo) loadAgents(ctx context.Context) error {
	for _, a := range agents {
		err := d.Scheduler.Agents().Register(ctx, a.ID, api.AgentConfig{Queues: []string{Queue}, Texts: []string{a.Text},
			LeaseTTLSeconds: api.MaxLeaseSeconds, Labels: map[string]string{madeByKey: madeBy}})
		if err != nil {
			return fmt.Errorf("agent %s: %w", a.ID, err)
		}
	}
	return nil
}

// Remove removes what Load has created, with the tasks of the queue and the memories in the
// collection. It reports whether anything was there. It returns an error and changes nothing if
// Load would do so, too.
func (d Demo) Remove(ctx context.Context) (existed bool, err error) {
	own, err := d.look(ctx)
	if err != nil {
		return false, err
	}
	if own.queue {
		if err := d.removeTasks(ctx); err != nil {
			return false, err
		}
		if err := d.Scheduler.Queues().Delete(ctx, Queue, true); err != nil {
			return false, err
		}
	}
	for _, id := range own.agents {
		if err := d.Scheduler.Agents().Remove(ctx, id); err != nil {
			return false, err
		}
	}
	// The collection comes last, because its mark also tells whose the queue is.
	if own.collection {
		if _, err := d.Engine.DeleteCollection(ctx, Collection); err != nil {
			return false, err
		}
	}
	return own.collection || own.queue || own.agents != nil, nil
}

// removeTasks ends and deletes all tasks of the queue. If only the queue were deleted, its tasks
// would still be listed for a day.
func (d Demo) removeTasks(ctx context.Context) error {
	held, _, err := d.Scheduler.Tasks().Scroll(ctx, api.TaskScroll{Queue: Queue, Status: []api.TaskStatus{api.TaskRunning},
		Limit: api.MaxTaskBatch})
	if err != nil {
		return err
	}
	calls := make([]api.TaskCall, len(held))
	for i := range held {
		calls[i] = api.TaskCall{Kind: api.CallFail, ID: held[i].ID, LeaseID: held[i].LeaseID, Final: true,
			Error: api.TaskError{Code: api.ErrorQueueDeleted}}
	}
	if len(calls) > 0 {
		if _, err := d.Scheduler.Tasks().Call(ctx, calls); err != nil {
			return err
		}
	}
	for _, action := range []api.TaskAction{api.CancelTasks, api.DeleteTasks} {
		change := api.TaskChange{Action: action, Select: api.TaskScroll{Queue: Queue}}
		if _, err := d.Scheduler.Tasks().Change(ctx, change); err != nil {
			return err
		}
	}
	return nil
}
