package api

import (
	"path"
	"sync"
	"time"
)

// zones has the locations that were loaded, by their names. Loading one reads a file.
var zones sync.Map

// ParseTimeZone returns the zone with an IANA name such as Europe/Berlin, or with an offset such as
// -05:00. The empty name is UTC.
func ParseTimeZone(name string) (*time.Location, error) {
	if name == "" {
		return time.UTC, nil
	}
	if known, ok := zones.Load(name); ok {
		return known.(*time.Location), nil
	}
	if t, err := time.Parse("-07:00", name); err == nil {
		_, seconds := t.Zone()
		return time.FixedZone(name, seconds), nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" { // the nodes of a cluster would differ
		return nil, Errorf(KindUnprocessable,
			"time_zone: %s is unknown, expected a name such as Europe/Berlin or an offset such as -05:00", Excerpt(name))
	}
	if path.Clean(name) == name { // other spellings of a file's name would fill the map
		zones.Store(name, zone)
	}
	return zone, nil
}
