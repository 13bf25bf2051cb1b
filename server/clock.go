package server

import (
	"context"

	"github.com/vectord/vectord"
)

// Clock corrects the time of the logs on all nodes. Each method returns how many logs it has
// changed.
type Clock interface {
	// RepairTime takes the logs whose time is in the future back to the present.
	RepairTime(ctx context.Context) (logs int, err error)
	// ConfirmTime lets the logs whose time has jumped delete expired data.
	ConfirmTime(ctx context.Context) (logs int, err error)
}

// ofClock returns the handler that calls a method of Options.Clock.
func ofClock(change func(Clock, context.Context) (int, error)) handler {
	return func(s *Server, r *request) error {
		if s.options.Clock == nil {
			return vectord.Errorf(vectord.KindUnsupported, "this server cannot change its time")
		}
		logs, err := change(s.options.Clock, r.ctx)
		return r.reply(struct {
			Logs int `json:"logs"`
		}{logs}, err)
	}
}
