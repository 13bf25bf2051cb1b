package server

import (
	"bytes"
	"runtime/pprof"
	"time"

	"github.com/vectord/vectord/api"
)

// profilesAPI serves profiles of this process in the format of pprof, at the paths that Go programs
// usually have. A profile contains stacks and counts, but no stored data.
type profilesAPI struct{}

const (
	profilesPath          = "/debug/pprof/"
	defaultProfileSeconds = 10
)

func (a profilesAPI) routes() []route {
	return []route{
		{"GET", profilesPath + "profile", permissionManage, scopeServer, a.getCPUProfile},
		{"GET", profilesPath + "heap", permissionManage, scopeServer, a.getProfile("heap")},
		{"GET", profilesPath + "goroutine", permissionManage, scopeServer, a.getProfile("goroutine")},
	}
}

// getCPUProfile samples for some seconds. If the client leaves or the server shuts down, it ends
// early and returns what it has.
func (profilesAPI) getCPUProfile(r *request) error {
	deadline, _ := r.ctx.Deadline()
	most := max(int64((deadline.Sub(r.start)-time.Second)/time.Second), 1)
	seconds, err := r.params.integer("seconds", 1, most, min(defaultProfileSeconds, most))
	if err != nil {
		return err
	}
	var profile bytes.Buffer
	if pprof.StartCPUProfile(&profile) != nil {
		return api.Errorf(api.KindConflict, "another CPU profile is being taken")
	}
	r.endWithClient()
	select {
	case <-time.After(time.Duration(seconds) * time.Second):
	case <-r.ctx.Done():
	case <-r.serving.Done():
	}
	pprof.StopCPUProfile()
	return sendProfile(r, profile.Bytes())
}

func (profilesAPI) getProfile(name string) handler {
	return func(r *request) error {
		var profile bytes.Buffer
		if err := pprof.Lookup(name).WriteTo(&profile, 0); err != nil {
			return err
		}
		return sendProfile(r, profile.Bytes())
	}
}

func sendProfile(r *request, profile []byte) error {
	r.text("application/octet-stream")
	r.out = append(r.out, profile...)
	return nil
}
