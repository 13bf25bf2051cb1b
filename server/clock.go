package server

import (
	"context"
)

// Clock corrects the time of the logs on all nodes. Each method returns how many logs it has
// changed.
type Clock interface {
	// RepairTime takes the logs whose time is in the future back to the present.
	RepairTime(ctx context.Context) (logs int, err error)
	// ConfirmTime lets the logs whose time has jumped delete expired data.
	ConfirmTime(ctx context.Context) (logs int, err error)
}

// clockAPI serves the routes that correct the time of the logs.
type clockAPI struct {
	clock Clock // nil: the routes refuse
}

func (a *clockAPI) routes() []route {
	return []route{
		{"POST", "/clock/repair", permissionManage, scopeServer, a.calling(Clock.RepairTime)},
		{"POST", "/clock/confirm", permissionManage, scopeServer, a.calling(Clock.ConfirmTime)},
	}
}

// calling returns the handler that calls a method of the clock.
func (a *clockAPI) calling(change func(Clock, context.Context) (int, error)) handler {
	return offeredIf(a.clock != nil, "this server cannot change its time", func(r *request) error {
		logs, err := change(a.clock, r.ctx)
		return r.reply(struct {
			Logs int `json:"logs"`
		}{logs}, err)
	})
}
