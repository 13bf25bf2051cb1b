// Package pool runs agents as local processes. It starts them, keeps some ready, sends them tasks
// over stdin and stdout, and makes sure that none outlives the server.
//
// A Supervisor has pools, a pool has agents, and an agent is one process. An agent leases tasks
// through Tasks by long polling, like any other agent, and reports the outcome of each.
//
// Lock order: the Supervisor's mu, then a pool's, then an agent's.
package pool

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
)

// Agents is the part of api.Agents that pools use.
type Agents interface {
	Register(ctx context.Context, id string, config api.AgentConfig) error
	Remove(ctx context.Context, id string) error
	Heartbeat(ctx context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error)
}

// Tasks is the part of api.Tasks that pools use.
type Tasks interface {
	Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error)
}

// Options configure a Supervisor and say which programs it may start.
type Options struct {
	Agents Agents // must be set
	Tasks  Tasks  // must be set
	// EndLeases ends all leases of an agent at once. Their attempts fail with api.ErrorAgentDied and
	// the reason. It must be set.
	EndLeases func(ctx context.Context, agentID, reason string) error

	// AllowExec lists the absolute paths of the programs that Put may start, with any arguments. So
	// any caller of Put can do everything that these programs can be told to do. Empty: none.
	AllowExec []string
	// AllowEnv lists the variables that Put may set for these programs. Empty: none, because a
	// variable can change what a program does.
	AllowEnv []string
	// Pools are defined by the operator. Put may also start their programs, with other sizes, queues
	// and limits.
	Pools []Definition

	// Dir holds a record of each process, so that the next start can kill the processes that a killed
	// server left running. Empty: no records.
	Dir string
	// ToolText says that there is a model for texts, so that MCP servers can be described by the texts
	// of their tools.
	ToolText bool
	Logger   *slog.Logger          // nil: nothing is logged
	Metrics  prometheus.Registerer // nil: no metrics
}

// Supervisor runs pools. Its methods are safe for concurrent use.
type Supervisor struct {
	options    Options
	metrics    *metrics
	spawner    *spawner
	ctx        context.Context // done when processes must be killed without delay
	makeUrgent context.CancelFunc

	mu     sync.Mutex
	pools  map[string]*pool // guarded by mu
	closed bool             // guarded by mu
	// removing has a channel for each of the pools that Remove is ending. Remove closes it when the
	// pool is gone. Guarded by mu.
	removing map[string]chan struct{}
}

// New kills the processes that an earlier server has left running, and starts the operator's pools.
func New(o Options) (*Supervisor, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	s := &Supervisor{options: o, pools: map[string]*pool{}, removing: map[string]chan struct{}{}}
	own := make([]Definition, len(o.Pools))
	for i, d := range o.Pools {
		own[i] = d.withDefaults()
		if err := own[i].check(); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(own[:i], func(other Definition) bool { return other.Name == d.Name }) {
			return nil, api.Errorf(api.KindInvalid, "there are two pools %q", d.Name)
		}
	}
	if len(own) > MaxPools {
		return nil, api.Errorf(api.KindInvalid, "there are %d pools, expected up to %d", len(own), MaxPools)
	}
	if o.Dir != "" {
		if err := killLeftovers(o.Dir, o.Logger); err != nil {
			return nil, err
		}
	}
	var err error
	if s.metrics, err = newMetrics(s, o.Metrics); err != nil {
		return nil, err
	}
	s.options.Pools = own
	s.spawner = newSpawner()
	s.ctx, s.makeUrgent = context.WithCancel(context.Background())
	for _, d := range own {
		s.pools[d.Name] = startPool(s, d)
	}
	return s, nil
}

// Put creates or changes a pool. If the processes themselves must change, the old ones finish their
// tasks and are replaced. If the pool is being removed, Put waits for that, and creates it again.
func (s *Supervisor) Put(ctx context.Context, d Definition) error {
	d = d.withDefaults()
	if err := d.check(); err != nil {
		return err
	}
	if err := s.permit(&d); err != nil {
		return err
	}

	for {
		removed, err := s.put(d)
		if removed == nil {
			return err
		}
		select {
		case <-removed:
		case <-ctx.Done():
			return api.Errorf(api.KindTimeout, "pool %q is still being removed: %v", d.Name, ctx.Err())
		}
	}
}

// put is one attempt of Put. If the pool is being removed, it changes nothing, and returns a
// channel that is closed when the name is free.
func (s *Supervisor) put(d Definition) (removed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch p := s.pools[d.Name]; {
	case s.closed:
		return nil, api.Errorf(api.KindClosed, "the server is shutting down")
	case s.removing[d.Name] != nil:
		return s.removing[d.Name], nil
	case p != nil:
		p.change(d)
	case len(s.pools) >= MaxPools:
		return nil, api.Errorf(api.KindLimited,
			"pool %q: there are %d pools, which is the maximum", d.Name, MaxPools)
	default:
		s.pools[d.Name] = startPool(s, d)
	}
	return nil, nil
}

// permit refuses a definition that the operator has not allowed.
func (s *Supervisor) permit(d *Definition) error {
	if slices.ContainsFunc(s.options.Pools, func(own Definition) bool { return own.sameProgram(d) }) {
		return nil
	}
	if !slices.Contains(s.options.AllowExec, d.Command) {
		return api.Errorf(api.KindUnsupported,
			"pool %q: the operator of this server has not allowed it to start %s: see --allow-exec", d.Name, d.Command)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Env)) {
		if !slices.Contains(s.options.AllowEnv, name) {
			return api.Errorf(api.KindUnsupported,
				"pool %q: the operator of this server has not allowed the variable %s", d.Name, name)
		}
	}
	return nil
}

// Scale changes how many processes a pool has. 0 leaves a bound as it is.
func (s *Supervisor) Scale(name string, minSize, maxSize int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, err := s.pool(name)
	if err != nil {
		return err
	}
	return p.scale(minSize, maxSize)
}

// Remove ends a pool. Its agents lease no more tasks, and running tasks are released if they do not
// finish within the pool's grace period. Remove returns when all processes are gone. When ctx is
// done, they are killed without delay.
func (s *Supervisor) Remove(ctx context.Context, name string) error {
	p, err := s.beginRemoval(name)
	if err != nil {
		return err
	}

	p.end(ctx)

	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.removing[name])
	delete(s.removing, name)
	delete(s.pools, name)
	s.metrics.forget(name)
	return nil
}

// beginRemoval marks a pool as being removed. From now on, other changes do not find it.
func (s *Supervisor) beginRemoval(name string) (*pool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, err := s.pool(name)
	if err != nil {
		return nil, err
	}
	s.removing[name] = make(chan struct{})
	return p, nil
}

// Close removes all pools at the same time. The Supervisor must not be used afterwards.
func (s *Supervisor) Close(ctx context.Context) {
	s.mu.Lock()
	first := !s.closed
	s.closed = true
	pools := slices.Collect(maps.Values(s.pools))
	s.mu.Unlock()
	if !first {
		return
	}
	defer context.AfterFunc(ctx, s.makeUrgent)()
	var all sync.WaitGroup
	for _, p := range pools {
		all.Go(func() { p.end(ctx) })
	}
	all.Wait()
	s.makeUrgent()
	s.spawner.close()
	s.metrics.unregister()
}

// pool returns a pool that is not being removed. The caller holds mu.
func (s *Supervisor) pool(name string) (*pool, error) {
	if s.removing[name] != nil {
		return nil, api.Errorf(api.KindNotFound, "pool %q is being removed", name)
	}
	if p := s.pools[name]; p != nil {
		return p, nil
	}
	return nil, api.Errorf(api.KindNotFound, "there is no pool %.80q", name)
}

// Status is the current state of a pool.
type Status struct {
	Definition Definition // without the values of environment variables, which may be secrets
	Ready      int        // idle processes
	Busy       int        // processes with tasks
	Starting   int
	Stopping   int    // includes those that finish their tasks and take no more
	Restarts   uint64 // processes that ended on their own, since the pool was created
	Failed     string // why the pool starts no processes for now; empty: it does
	Warming    bool   // MinSize processes have never been ready at the same time
}

// Pools returns the status of all pools, sorted by name.
func (s *Supervisor) Pools() []Status {
	s.mu.Lock()
	pools := slices.Collect(maps.Values(s.pools))
	s.mu.Unlock()
	out := make([]Status, len(pools))
	for i, p := range pools {
		out[i] = p.status()
	}
	slices.SortFunc(out, func(a, b Status) int { return cmp.Compare(a.Definition.Name, b.Definition.Name) })
	return out
}

// Warming returns the sorted names of the pools that have not had MinSize ready processes yet.
func (s *Supervisor) Warming() []string {
	var names []string
	for _, p := range s.Pools() {
		if p.Warming {
			names = append(names, p.Definition.Name)
		}
	}
	return names
}
