package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// routingAPI serves the routes that show and correct which agents get which tasks.
type routingAPI struct {
	schedulers *schedulers
}

func (a *routingAPI) routes() []route {
	scheduled := a.schedulers.scheduled
	return []route{
		{"GET", "/queues/{queue}/trades", permissionRead, scopeTeam, scheduled(ofQueue(a.listTrades))},
		{"GET", "/queues/{queue}/examples", permissionRead, scopeTeam, scheduled(ofQueue(a.listExamples))},
		{"POST", "/queues/{queue}/examples/forget", permissionMaintain, scopeTeam, scheduled(ofQueue(alsoTakes(rest.ReadOwn[rest.ForgetExamples], a.forgetExamples)))},
		{"POST", "/queues/{queue}/examples/restore", permissionMaintain, scopeTeam, scheduled(ofQueue(alsoTakes(rest.ReadOwn[rest.RestoreExamples], a.restoreExamples)))},
		{"POST", "/tasks/{task}/reassign", permissionWrite, scopeTeam, scheduled(ofTask(alsoTakes(rest.ReadOwn[rest.Reassign], a.reassignTask)))},
		{"GET", "/tasks/{task}/route", permissionRead, scopeTeam, scheduled(ofTask(a.getDecisions))},
		{"POST", "/route", permissionRead, scopeTeam, scheduled(takes(rest.ReadRoute, a.routeTask))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*routingAPI) of(r *request) api.Router { return r.scheduler.Router() }

func (a *routingAPI) routeTask(r *request, q api.RouteRequest) error {
	return r.reply(a.of(r).Route(r.ctx, q))
}

func (a *routingAPI) getDecisions(r *request, id api.TaskID) error {
	decisions, err := r.scheduler.Tasks().Decisions(r.ctx, id)
	return r.reply(rest.Decisions{Decisions: decisions}, err)
}

func (a *routingAPI) reassignTask(r *request, id api.TaskID, to rest.Reassign) error {
	task, err := a.of(r).Reassign(r.ctx, id, to.AgentID)
	return replyTask(r, task, err, false)
}

func (a *routingAPI) listTrades(r *request, queue string) error {
	trades, err := a.of(r).Trades(r.ctx, queue)
	return r.reply(rest.Trades{Trades: trades}, err)
}

func (a *routingAPI) listExamples(r *request, queue string) error {
	var id api.TradeID
	trade := r.http.QueryArgs().Peek("trade_id")
	if r.http.QueryArgs().Has("trade_id") {
		if id.UnmarshalText(trade) != nil || id == 0 {
			return badParameter("trade_id", trade, "the id of a trade")
		}
	}
	examples, err := a.of(r).Examples(r.ctx, queue, id)
	return r.reply(rest.Examples{Examples: examples}, err)
}

func (a *routingAPI) forgetExamples(r *request, queue string, which rest.ForgetExamples) error {
	if which.All {
		n, err := a.of(r).ForgetAllExamples(r.ctx, queue)
		return r.reply(rest.Forgotten{Forgotten: n}, err)
	}

	n, err := a.of(r).ForgetExamples(r.ctx, queue, which.ExampleSelector)
	return r.reply(rest.Forgotten{Forgotten: n}, err)
}

func (a *routingAPI) restoreExamples(r *request, queue string, b rest.RestoreExamples) error {
	n, err := a.of(r).RestoreExamples(r.ctx, queue, b.Examples)
	return r.reply(rest.RestoredExamples{Restored: n}, err)
}
