package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// schedulesAPI serves the routes for recurring tasks.
type schedulesAPI struct {
	schedules  backend.Schedules // nil: the routes refuse
	schedulers *schedulers
}

func (a *schedulesAPI) routes() []route {
	return []route{
		{"GET", "/schedules", permissionRead, scopeTeam, a.offered(a.schedulers.scheduled(a.listSchedules))},
		{"GET", "/schedules/{schedule}", permissionRead, scopeTeam, a.offered(a.schedulers.scheduled(ofSchedule(a.getSchedule)))},
		{"PUT", "/schedules/{schedule}", permissionMaintain, scopeTeam, a.offered(a.schedulers.scheduled(ofSchedule(alsoTakes(rest.ReadOwn[api.Schedule], a.putSchedule))))},
		{"DELETE", "/schedules/{schedule}", permissionMaintain, scopeTeam, a.offered(a.schedulers.scheduled(ofSchedule(a.deleteSchedule)))},
	}
}

// of returns the schedules of the request's team, or else the cluster's.
func (a *schedulesAPI) of(r *request) backend.Schedules {
	if r.led != nil {
		return r.led.Schedules
	}
	return a.schedules
}

// offered returns h if the server has schedules, and otherwise a handler that refuses.
func (a *schedulesAPI) offered(h handler) handler {
	return offeredIf(a.schedules != nil, "schedules are not offered by this server", h)
}

func (a *schedulesAPI) listSchedules(r *request) error {
	return r.json(rest.Schedules{Schedules: a.of(r).Infos()})
}

func (a *schedulesAPI) getSchedule(r *request, name string) error {
	info, err := a.of(r).Info(name)
	return r.versioned(info.Version, info, err)
}

func (a *schedulesAPI) putSchedule(r *request, name string, schedule api.Schedule) error {
	version, err := r.params.writeCondition()
	if err != nil {
		return err
	}
	info, err := a.of(r).Put(r.ctx, name, schedule, version)
	return r.versioned(info.Version, info, err)
}

func (a *schedulesAPI) deleteSchedule(r *request, name string) error {
	version, err := r.params.ifMatch()
	if err != nil {
		return err
	}
	return r.reply(a.of(r).Delete(r.ctx, name, version))
}
