package server

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// Schedules submits tasks again and again. Its methods may be called concurrently.
type Schedules interface {
	// Put creates or replaces a schedule if it has the given version. nil matches any version, and 0
	// only a schedule that does not exist.
	Put(ctx context.Context, name string, s api.Schedule, ifVersion *uint64) (api.ScheduleInfo, error)
	Delete(ctx context.Context, name string, ifVersion *uint64) (existed bool, err error)
	Info(name string) (api.ScheduleInfo, error)
	Infos() []api.ScheduleInfo // sorted by name
}

// schedulesAPI serves the routes for recurring tasks.
type schedulesAPI struct {
	schedules Schedules // nil: the routes refuse
	cluster   Forwarder // nil: standalone
}

func (a *schedulesAPI) routes() []route {
	return []route{
		{"GET", "/schedules", permissionRead, scopeServer, a.offered(a.listSchedules)},
		{"GET", "/schedules/{schedule}", permissionRead, scopeServer, a.offered(ofSchedule(a.getSchedule))},
		{"PUT", "/schedules/{schedule}", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofSchedule(alsoTakes(rest.ReadOwn[api.Schedule], a.putSchedule))))},
		{"DELETE", "/schedules/{schedule}", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofSchedule(a.deleteSchedule)))},
	}
}

// offered returns h if the server has schedules, and otherwise a handler that refuses.
func (a *schedulesAPI) offered(h handler) handler {
	return offeredIf(a.schedules != nil, "schedules are not offered by this server", h)
}

func (a *schedulesAPI) listSchedules(r *request) error {
	return r.json(rest.Schedules{Schedules: a.schedules.Infos()})
}

func (a *schedulesAPI) getSchedule(r *request, name string) error {
	info, err := a.schedules.Info(name)
	return r.versioned(info.Version, info, err)
}

func (a *schedulesAPI) putSchedule(r *request, name string, schedule api.Schedule) error {
	version, err := r.params.writeCondition()
	if err != nil {
		return err
	}
	info, err := a.schedules.Put(r.ctx, name, schedule, version)
	return r.versioned(info.Version, info, err)
}

func (a *schedulesAPI) deleteSchedule(r *request, name string) error {
	version, err := r.params.ifMatch()
	if err != nil {
		return err
	}
	return r.reply(a.schedules.Delete(r.ctx, name, version))
}
