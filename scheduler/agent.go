package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// agent is a registered agent. The state's lock guards it, except for the atomic fields.
type agent struct {
	id              string
	number          uint64 // agents are sorted by it
	config          api.AgentConfig
	functionVectors commands.FunctionVectors
	registered      int64            // when it got its vectors
	held            map[uint64]*task // tasks that it has leased, by Seq
	// heldDurable is how many of the held tasks are durable. It is the same on every replica.
	heldDurable int

	agentDispatch

	// compareAll reads these without the lock, by Suits. traits has its own copy of what it
	// needs from config.
	traits   atomic.Pointer[traits]
	draining atomic.Bool
	removed  atomic.Bool
	waiting  atomic.Int64 // how many of its polls wait
	calledAt atomic.Int64 // when it last made a call about one of its tasks

	inFlight atomic.Int64 // len(held)
	lastSeen atomic.Int64
	meter    meter

	silentSince atomic.Int64  // when it has failed to fetch its tasks; 0: it was seen since then
	signs       atomic.Uint64 // counts its signs of life, see watchAgents
}

// traits are the settings of an agent that decide whether it suits a task.
type traits struct {
	tags         []string                // see tagsOf
	wildcard     string                  // it also has all tags that begin with this; empty: none
	leaseTTL     int64                   // milliseconds
	descriptions []*affinity.Description // at least one
	made         int                     // see commands.PutAgent
}

func (a *agent) descriptions() []*affinity.Description { return a.traits.Load().descriptions }

func (a *agent) serves(queue string) bool { return slices.Contains(a.config.Queues, queue) }

func (a *agent) seen(now int64) {
	a.lastSeen.Store(now)
	a.silentSince.Store(0)
	a.signs.Add(1)
}

// silent reports whether the agent has failed to fetch its tasks by the given time; see confirm.go.
func (a *agent) silent(now int64) bool {
	since := a.silentSince.Load()
	return since != 0 && since <= now
}

func (a *agent) hold(t *task) {
	if t.queue.durable() && a.held[t.Seq] == nil {
		a.heldDurable++
	}
	a.held[t.Seq] = t
	a.inFlight.Store(int64(len(a.held)))
}

func (a *agent) letGo(t *task) {
	if t.queue.durable() && a.held[t.Seq] != nil {
		a.heldDurable--
	}
	delete(a.held, t.Seq)
	a.inFlight.Store(int64(len(a.held)))
}

func (a *agent) status(now int64) api.AgentStatus {
	switch {
	case a.silent(now), now-a.lastSeen.Load() > a.traits.Load().leaseTTL && a.waiting.Load() == 0:
		return api.AgentOffline
	case a.draining.Load():
		return api.AgentDraining
	}
	return api.AgentActive
}

// present reports whether it makes sense for a task to wait for the agent. An agent that works on a
// long task may send no heartbeats of its own, and so count as offline, but it will ask again.
func (a *agent) present(now int64) bool {
	if a.removed.Load() || a.draining.Load() || a.silent(now) {
		return false
	}
	return a.status(now) == api.AgentActive || a.inFlight.Load() > 0 || now-a.calledAt.Load() <= a.traits.Load().leaseTTL
}

// Suits implements affinity.Agent. It needs no lock.
func (a *agent) Suits(tags []string, pin string, now int64) (suits, active bool) {
	if pin != "" && pin != a.id || a.missing(tags) != "" {
		return false, false
	}
	return true, a.present(now)
}

// missing returns one of the tags that the agent lacks, or "" if it has them all.
func (a *agent) missing(tags []string) string {
	own := a.traits.Load()
	for _, tag := range tags {
		if !slices.Contains(own.tags, tag) && (own.wildcard == "" || !strings.HasPrefix(tag, own.wildcard)) {
			return tag
		}
	}
	return ""
}

// queuesOf yields the existing queues that an agent serves.
func (s *state) queuesOf(a *agent) func(yield func(*queue) bool) {
	return func(yield func(*queue) bool) {
		for _, name := range a.config.Queues {
			if q := s.queues[name]; q != nil && !yield(q) {
				return
			}
		}
	}
}

// activeAgents returns how many active agents serve each queue, by their versions.
func (s *state) activeAgents(now int64) map[string]map[string]int {
	active := map[string]map[string]int{}
	for _, a := range s.agents {
		if a.status(now) != api.AgentActive {
			continue
		}
		for _, name := range a.config.Queues {
			if active[name] == nil {
				active[name] = map[string]int{}
			}
			active[name][a.config.Version]++
		}
	}
	return active
}

const (
	defaultLeaseTTL = 30 // seconds
	// registerAttemptsMax is how often Register embeds the texts of an agent.
	registerAttemptsMax = 3
)

// Register implements api.Agents.
func (s agentsAPI) Register(ctx context.Context, id string, config api.AgentConfig) error {
	if err := api.CheckName("agent_id", id); err != nil {
		return err
	}
	if err := config.Check(); err != nil {
		return err
	}
	config.Capacity = cmp.Or(config.Capacity, 1)
	config.LeaseTTLSeconds = cmp.Or(config.LeaseTTLSeconds, defaultLeaseTTL)
	config.SetDefaults()

	// Texts are embedded outside the log, for the size of vectors that the queues have now. If
	// another call changes that size meanwhile, Apply refuses the vectors, and they are made again.
	for attempt := 1; ; attempt++ {
		size := s.sizeIn(config.Queues...)
		err := s.register(ctx, id, config, cmp.Or(affinity.SizeOf(config.Vectors), size))

		resized := api.CodeOf(err) == api.CodeDimensionMismatch && s.sizeIn(config.Queues...) != size
		if !resized || attempt == registerAttemptsMax {
			return err
		}
	}
}

// register embeds the texts of an agent as vectors of the given size, and proposes the agent.
func (s *Scheduler) register(ctx context.Context, id string, config api.AgentConfig, size int) (err error) {
	c := commands.PutAgent{ID: id, Config: config, Made: affinity.Made(config.Texts), Queue: api.DefaultQueueConfig(), Only: queuesOf(ctx)}
	if len(config.Functions) > 0 {
		if c.FunctionVectors, err = affinity.FunctionVectors(ctx, &c.Config, size, s.embedFunc()); err != nil {
			return err
		}
	}
	if c.Config.Vectors, err = affinity.VectorsOf(ctx, &c.Config, size, s.embedFunc()); err != nil {
		return err
	}

	_, err = s.propose(ctx, commands.EncodeJSON(commands.CommandPutAgent, c))
	return err
}

func (x *tx) putAgent(c commands.PutAgent) (value any, refusal, err error) {
	s := x.s
	size := sizeOf(&c.Config, c.FunctionVectors)
	if refusal := s.checkAgent(&c, size); refusal != nil {
		return nil, refusal, nil
	}

	for _, name := range c.Config.Queues {
		if s.queues[name] != nil {
			continue
		}
		if _, err := x.newQueue(name, c.Queue); err != nil {
			return nil, nil, err
		}
	}
	for _, name := range c.Config.Queues {
		if err := x.sizeQueue(s.queues[name], size); err != nil {
			return nil, nil, err
		}
	}

	a := s.agents[c.ID]
	if a == nil {
		a = s.newAgent(c.ID)
		saveCounter(x.batch, counterAgents, a.number)
	}
	a.draining.Store(false)
	a.registered = x.now
	s.configure(a, c.Config, c.FunctionVectors, c.Made)
	a.seen(x.now)
	return nil, nil, x.saveAgent(a)
}

// checkAgent returns the refusal of a registration whose vectors have the given size, or nil.
func (s *state) checkAgent(c *commands.PutAgent, size int) error {
	a := s.agents[c.ID]
	if a == nil && len(s.agents) >= api.MaxAgents {
		return api.Errorf(api.KindInvalid, "there are %d agents, which is the maximum", len(s.agents))
	}
	if a != nil && !c.Only.HasAll(a.config.Queues) {
		return api.Errorf(api.KindConflict, "agent %.200q serves queues of others, choose another id", c.ID)
	}

	missing := map[string]bool{}
	for _, name := range c.Config.Queues {
		if s.queues[name] == nil {
			missing[name] = true
		}
	}
	if len(s.queues)+len(missing) > api.MaxQueues {
		return api.Errorf(api.KindInvalid, "there are %d queues, and may be %d", len(s.queues), api.MaxQueues)
	}

	return s.checkSize(c.Config.Queues, size)
}

// sizeOf returns the number of components of an agent's vectors, or 0 if it has none.
func sizeOf(c *api.AgentConfig, functions commands.FunctionVectors) int {
	size := affinity.SizeOf(c.Vectors)
	for _, vectors := range functions {
		size = max(size, affinity.SizeOf(vectors))
	}
	return size
}

// checkSize refuses an agent whose vectors have another size than the vectors of one of its queues.
func (s *state) checkSize(queues []string, got int) error {
	for _, name := range queues {
		q := s.queues[name]
		if q == nil || got == 0 {
			continue
		}
		size := q.size
		if !q.durable() {
			size = q.config.Routing.VectorSize // q.size may come from tasks that only this node has
		}
		if size > 0 && got != size {
			return api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
				"vectors of %d components, those of queue %q have %d", got, name, size)
		}
	}
	return nil
}

func (s *state) newAgent(id string) *agent {
	s.nextAgent++
	a := &agent{id: id, number: s.nextAgent, held: map[uint64]*task{}}
	s.agents[id] = a
	return a
}

func (s *state) configure(a *agent, c api.AgentConfig, functions commands.FunctionVectors, made int) {
	served := a.config.Queues
	a.config, a.functionVectors = c, functions
	own := &traits{tags: tagsOf(&c), leaseTTL: int64(c.LeaseTTLSeconds) * 1000, made: made,
		descriptions: affinity.DescribeAll(a.id, &c, functions)}
	if len(c.Functions) == 0 {
		own.wildcard = functionTag
	}
	a.traits.Store(own)
	s.changes++
	s.listener.agentChanged(a, served)
}

func (x *tx) saveAgent(a *agent) error {
	row, err := json.Marshal(commands.AgentRow{Config: a.config, FunctionVectors: a.functionVectors, Made: a.traits.Load().made,
		Draining: a.draining.Load(), Number: a.number, Registered: a.registered})
	if err == nil {
		x.batch.PutRow(commands.TableAgent, []byte(a.id), row)
	}
	return err
}

// Remove implements api.Agents.
func (s agentsAPI) Remove(ctx context.Context, id string) error {
	if s.holdsOthers(id, queuesOf(ctx)) {
		return api.Errorf(api.KindConflict, "agent %.200q still holds tasks of queues that this token may not work on", id)
	}
	if err := s.endVolatile(id, "the agent was removed"); err != nil {
		return err
	}

	c := commands.AgentCommand{ID: id, Only: queuesOf(ctx)}
	_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandRemoveAgent, c))
	return err
}

// holdsOthers reports whether an agent holds a task of another queue than the given ones. It may
// have served that queue before its last registration.
func (s *Scheduler) holdsOthers(id string, only commands.Queues) bool {
	s.state.Lock()
	defer s.state.Unlock()
	if a := s.state.agents[id]; a != nil {
		for _, t := range a.held {
			if !only.Has(t.queue.name) {
				return true
			}
		}
	}
	return false
}

func (x *tx) removeAgent(c commands.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil || !c.Only.HasAll(a.config.Queues) {
		return nil, errNoAgent(c.ID), nil
	}
	if again, err := x.endLeasesOf(a, "the agent was removed"); again != nil || err != nil {
		return again, nil, err
	}
	x.s.dropAgent(a)
	x.batch.DeleteRow(commands.TableAgent, []byte(a.id))
	return nil, nil, nil
}

func (s *state) dropAgent(a *agent) {
	a.removed.Store(true)
	delete(s.agents, a.id)
	s.changes++
	s.listener.agentRemoved(a)
}

// Drain implements api.Agents.
func (s agentsAPI) Drain(ctx context.Context, id string, drain bool) error {
	c := commands.AgentCommand{ID: id, Drain: drain, Only: queuesOf(ctx)}
	_, err := s.propose(ctx, commands.EncodeJSON(commands.CommandDrainAgent, c))
	return err
}

func (x *tx) drainAgent(c commands.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil || !c.Only.HasAll(a.config.Queues) {
		return nil, errNoAgent(c.ID), nil
	}
	a.draining.Store(c.Drain)
	x.s.changes++
	x.s.listener.agentFreed(a)
	return nil, nil, x.saveAgent(a)
}

// Heartbeat implements api.Agents.
func (s agentsAPI) Heartbeat(_ context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	s.state.Lock()
	defer s.state.Unlock()
	d, err := s.dispatcher()
	if err != nil {
		return api.AgentNews{}, err
	}
	a := s.state.agents[id]
	if a == nil {
		return api.AgentNews{}, errNoAgent(id)
	}
	now := s.now()
	back := a.status(now) == api.AgentOffline
	a.seen(now)
	if h.LatencyMS > 0 {
		a.meter.observe(h.LatencyMS)
	}
	if back {
		d.rematchFor(a)
		d.wake.signal()
	}
	news := api.AgentNews{Status: a.status(now), CancelRequested: []api.TaskID{}}
	for _, t := range a.held {
		if t.CancelBy != 0 {
			news.CancelRequested = append(news.CancelRequested, t.id)
		}
	}
	slices.SortFunc(news.CancelRequested, func(a, b api.TaskID) int { return slices.Compare(a[:], b[:]) })
	return news, nil
}

// Get implements api.Agents.
func (s agentsAPI) Get(_ context.Context, id string) (api.Agent, error) {
	s.state.Lock()
	defer s.state.Unlock()
	a := s.state.agents[id]
	if a == nil {
		return api.Agent{}, errNoAgent(id)
	}
	return s.publicAgent(a), nil
}

// List implements api.Agents.
func (s agentsAPI) List(context.Context) ([]api.Agent, error) {
	s.state.Lock()
	defer s.state.Unlock()
	list := make([]api.Agent, 0, len(s.state.agents))
	for _, a := range s.state.agents {
		list = append(list, s.publicAgent(a))
	}
	slices.SortFunc(list, func(a, b api.Agent) int { return cmp.Compare(a.ID, b.ID) })
	return list, nil
}

func (s *Scheduler) publicAgent(a *agent) api.Agent {
	reference := 0.0
	for q := range s.state.queuesOf(a) {
		reference = max(reference, q.reference())
	}

	var outliers []api.Outlier
	if l := s.leads.Load(); l != nil {
		outliers = l.dispatcher.outliersOf(a)
	}

	return api.Agent{
		ID:          a.id,
		AgentConfig: a.config,
		Status:      a.status(s.now()),
		InFlight:    int(a.inFlight.Load()),
		Load:        a.load(reference),
		Completed:   a.meter.completed.Load(),
		Failed:      a.meter.failed.Load(),
		LastSeen:    api.Timestamp(a.lastSeen.Load()),
		Outliers:    outliers,
	}
}
