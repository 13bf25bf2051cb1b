package server

import (
	"bytes"
	"cmp"
	"runtime"
	"runtime/pprof"
	"time"

	"github.com/vectord/vectord/api"
)

// profilesAPI serves profiles of this process in the format of pprof, at the paths that Go programs
// usually have. A profile contains stacks and counts, but no stored data. Only debug=2 adds the
// arguments of calls, as machine words.
type profilesAPI struct{}

const (
	profilesPath          = "/debug/pprof/"
	defaultProfileSeconds = 10
	maxProfileSeconds     = 300
	profileType           = "application/octet-stream"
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
	seconds, err := r.params.integer("seconds", 1, maxProfileSeconds, defaultProfileSeconds)
	if err != nil {
		return err
	}
	sampling, done, err := r.waitFor(time.Duration(seconds) * time.Second)
	if err != nil {
		return err
	}
	defer done()
	var profile bytes.Buffer
	if pprof.StartCPUProfile(&profile) != nil {
		return api.Errorf(api.KindConflict, "another CPU profile is being taken")
	}
	<-sampling.Done()
	pprof.StopCPUProfile()
	r.text(profileType)
	r.out = append(r.out, profile.Bytes()...)
	return nil
}

// getProfile takes the parameters debug and gc of net/http/pprof.
func (profilesAPI) getProfile(name string) handler {
	return func(r *request) error {
		debug, debugErr := r.params.integer("debug", 0, 2, 0)
		gc, gcErr := r.params.integer("gc", 0, 1, 0)
		if err := cmp.Or(debugErr, gcErr); err != nil {
			return err
		}
		if gc > 0 {
			runtime.GC()
		}
		var profile bytes.Buffer
		if err := pprof.Lookup(name).WriteTo(&profile, int(debug)); err != nil {
			return err
		}
		if debug > 0 {
			r.text(textContentType)
		} else {
			r.text(profileType)
		}
		r.out = append(r.out, profile.Bytes()...)
		return nil
	}
}
