package server

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/fasthttp/router"
	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags/flagstest"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/test/oracle"
)

// callAlone passes one request to a group of handlers, without a Server. It returns the result, or
// the text of the error.
func callAlone(t *testing.T, g group, method, path, body string) string {
	t.Helper()
	var o Options
	o.setDefaults()
	anybody := &guard{authorizer: auth.New(auth.Keys{}, nil)}
	got := "no such route"
	mux := router.New()
	for _, rt := range g.routes() {
		mux.Handle(rt.method, rt.path, func(ctx *fasthttp.RequestCtx) {
			r := newRequest(t.Context(), &rt, ctx, newLimiter(&o), o.bodyLimits())
			defer r.release()
			_ = r.reserved.takeShare(quota.Owner) // the owner has no limit
			r.begin(o.RequestTimeout, false)
			defer r.end()
			err := anybody.admit(r)
			if err == nil {
				err = rt.handle(r)
			}
			got = strings.TrimPrefix(string(r.out), `{"result":`)
			if err != nil {
				got = err.Error()
			}
		})
	}
	var ctx fasthttp.RequestCtx
	ctx.Init(&fasthttp.Request{}, nil, nil)
	ctx.Request.Header.SetMethod(method)
	ctx.Request.SetRequestURI(path)
	ctx.Request.SetBodyStream(strings.NewReader(body), len(body))
	mux.Handler(&ctx)
	return got
}

type steadyClock struct{ Clock }

func (steadyClock) RepairTime(context.Context) (int, error) { return 3, nil }

// TestEachGroupWorksAlone constructs each group with only the fields that a request needs.
func TestEachGroupWorksAlone(t *testing.T) {
	f := func(g group, method, path, body, want string) {
		t.Helper()
		if got := callAlone(t, g, method, path, body); !strings.Contains(got, want) {
			t.Errorf("%T, %s %s: got %s, want %s in it", g, method, path, got, want)
		}
	}
	engine, log := oracle.New(), slog.New(slog.DiscardHandler)
	f(&collectionsAPI{engine: engine}, "PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Dot"}}`, "true")
	f(&pointsAPI{engine: engine}, "PUT", "/collections/c/points", `{"points":[{"id":7,"vector":[1,0]}]}`, "operation_id")
	f(&pointsAPI{engine: engine}, "POST", "/collections/c/points/query", `{"query":[1,0]}`, `"id":7`)
	f(&memoriesAPI{all: memory.New(engine, memory.Options{}), log: log}, "POST", "/collections/c/memories/touch", `{"ids":[8]}`, `{"touched":0}`)
	f(&snapshotsAPI{engine: engine}, "GET", "/collections/c/snapshots", "", "[]")
	f(&clusterAPI{engine: engine}, "GET", "/collections/c/cluster", "", `"points_count":1`)
	f(&serviceAPI{engine: engine}, "GET", "/readyz", "", "all shards are ready")
	f(&monitoringAPI{engine: engine}, "GET", "/searches/slow", "", `{"searches":`)
	f(&clockAPI{clock: steadyClock{}}, "POST", "/clock/repair", "", `{"logs":3}`)
	f(&ledgerAPI{ledger: fakeLedger{}}, "GET", "/ledger/members", "", `"address":"a:1"`)

	flags, _ := flagstest.New()
	f(&flagsAPI{flags: flags}, "PUT", "/flags/f", `{"variants":{"new":4},"default_variant":"new"}`, `"revision"`)
	f(&evaluationAPI{flags: flags}, "POST", evaluationPath+"/f", "", `"value":4`)

	scheduler := newScheduler(t)
	id := scheduler.addTask(api.NewTask{})
	tasks := &schedulers{own: scheduler}
	f(&queuesAPI{schedulers: tasks}, "PUT", "/queues/q", "", "true")
	f(&tasksAPI{schedulers: tasks}, "GET", "/tasks/"+id.String(), "", `"status":"queued"`)
	f(&eventsAPI{schedulers: tasks}, "GET", "/events?queue=other", "", "other")
	f(&agentsAPI{schedulers: tasks}, "GET", "/agents", "", `{"agents":`)
	f(&routingAPI{schedulers: tasks}, "GET", "/tasks/"+id.String()+"/route", "", `{"decisions":`)
	f(&statesAPI{schedulers: tasks}, "PUT", "/states/k", "value", `"key":"k"`)

	// Without its backend, a group says what is missing.
	f(&demoAPI{}, "POST", "/demo", "", "the demo needs tasks")
	f(&purgeAPI{}, "GET", "/purge", "", "cannot purge")
	f(&teamsAPI{}, "GET", "/teams", "", "teams need a cluster")
	f(&schedulesAPI{schedulers: tasks}, "GET", "/schedules", "", "schedules are not offered")
	f(&webhooksAPI{schedulers: tasks}, "GET", "/queues/q/webhook", "", "webhooks are not offered")
	f(&poolsAPI{}, "GET", "/pools", "", "pools are not offered")
	f(&mcpAPI{}, "POST", mcpPath, "{}", "no route POST /mcp")
}
