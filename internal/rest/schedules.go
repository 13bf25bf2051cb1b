package rest

import "github.com/vectord/vectord/api"

// Schedules has all schedules.
type Schedules struct {
	Schedules []api.ScheduleInfo `json:"schedules"`
}
