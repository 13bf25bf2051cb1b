package server

import (
	"github.com/vectord/vectord/server/internal/console"
)

// demoAPI serves the routes that load and remove the example data of the console.
type demoAPI struct {
	demo    console.Demo // the routes refuse if it has no scheduler
	cluster Forwarder    // nil: standalone
}

func (a *demoAPI) routes() []route {
	return []route{
		{"POST", "/demo", permissionManage, scopeServer, byLeader(a.cluster, a.offered(a.loadDemo))},
		{"DELETE", "/demo", permissionManage, scopeServer, byLeader(a.cluster, a.offered(a.removeDemo))},
	}
}

// offered returns h if the server has tasks, and otherwise a handler that refuses.
func (a *demoAPI) offered(h handler) handler {
	return offeredIf(a.demo.Scheduler != nil, "the demo needs tasks, which this server does not offer", h)
}

func (a *demoAPI) loadDemo(r *request) error { return r.reply(a.demo.Load(r.ctx)) }

func (a *demoAPI) removeDemo(r *request) error { return r.reply(a.demo.Remove(r.ctx)) }
