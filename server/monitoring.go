package server

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/rest"
)

// monitoringAPI serves the routes that report the health and the recent activity of the server.
type monitoringAPI struct {
	engine    monitoredEngine
	scheduler Scheduler            // nil: none
	cluster   monitoredCluster     // nil: standalone
	usage     func() monitor.Usage // nil: unknown
	process   process
	metrics   *metrics
	history   *monitor.History
	readers   *sync.WaitGroup // counts goroutines that may read from engine after their request
}

type monitoredEngine interface {
	monitor.Engine
	SlowSearches() []api.SlowSearch
}

type monitoredCluster interface {
	Forwarder
	ClusterStatus
}

func (a *monitoringAPI) routes() []route {
	return []route{
		{"GET", "/metrics", permissionRead, scopeServer, a.getMetrics},
		{"GET", "/overview", permissionRead, scopeChecked, a.getOverview},
		{"GET", "/history", permissionRead, scopeServer, a.getHistory},
		{"GET", "/searches/slow", permissionRead, scopeListed, a.listSlowSearches},
		{"GET", "/telemetry", permissionRead, scopeServer, a.getTelemetry},
	}
}

func (a *monitoringAPI) getMetrics(r *request) (err error) {
	for _, name := range []string{"anonymize", "per_collection"} {
		if asked, err := r.params.boolean(name); err != nil {
			return err
		} else if asked {
			return api.Errorf(api.KindUnsupported, "%s: metrics always have the same labels on this server", name)
		}
	}
	r.text(string(metricsFormat))
	r.out, err = a.metrics.appendText(r.out)
	return err
}

// getOverview summarizes what the caller may read. In a cluster the leader answers, because only
// the leader knows which agents are active. If it does not answer soon, this node says what it
// knows.
func (a *monitoringAPI) getOverview(r *request) error {
	offset, err := r.params.integer("offset", 0, math.MaxInt32, 0)
	if err != nil {
		return err
	}

	c := a.cluster
	if c != nil && !c.Leading() {
		answered, err := forward(r, func(ctx context.Context, request []byte) ([]byte, error) {
			ctx, cancel := context.WithTimeout(ctx, monitor.OverviewTimeout)
			defer cancel()
			return c.Forward(ctx, request)
		})
		if answered {
			return err
		}
	}
	of := monitor.Source{Engine: a.engine, Readers: a.readers, Offset: int(offset),
		MayRead: func(collection string) bool { return r.caller.May(permissionRead, collection) }}
	if tasks := a.scheduler; tasks != nil {
		of.Scheduler = r.caller.Scheduler(tasks)
	}
	if r.caller.MayEverywhere(permissionRead) {
		of.Node = &monitor.Node{ID: rest.AlonePeerID, Version: a.process.version, Commit: a.process.commit,
			StartedAt: api.Timestamp(a.process.started.UnixMilli())}
		if a.usage != nil {
			of.Node.Usage = a.usage()
		}
		if c != nil {
			of.Node.ID, of.Nodes = c.Self(), c
		}
	}
	return r.json(monitor.Summarize(r.ctx, of))
}

// getHistory returns what this node has measured since the given time.
func (a *monitoringAPI) getHistory(r *request) error {
	since, err := r.params.integer("since", 0, math.MaxInt64, 0)
	if err != nil {
		return err
	}
	return r.json(a.history.Since(since))
}

// listSlowSearches lists the slowest searches in the collections that the caller may read.
func (a *monitoringAPI) listSlowSearches(r *request) error {
	limit, err := r.params.integer("limit", 1, monitor.SlowSearchesMax, monitor.SlowSearchesMax)
	if err != nil {
		return err
	}
	searches := slices.DeleteFunc(a.engine.SlowSearches(),
		func(one api.SlowSearch) bool { return !r.caller.May(permissionRead, one.Collection) })
	return r.json(map[string][]api.SlowSearch{"searches": searches[:min(len(searches), int(limit))]})
}
