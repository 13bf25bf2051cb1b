package rest

import (
	"time"

	"github.com/vectord/vectord/api"
)

// snapshotJSON is a snapshot in a response.
type snapshotJSON struct {
	Name     string  `json:"name"`
	Created  string  `json:"creation_time"`
	Size     int64   `json:"size"`
	Checksum *string `json:"checksum"` // nil: unknown
}

const snapshotTimeLayout = "2006-01-02T15:04:05"

func snapshotOf(s api.Snapshot) snapshotJSON {
	out := snapshotJSON{Name: s.Name, Created: s.Created.UTC().Format(snapshotTimeLayout), Size: s.Size}
	if s.Checksum != "" {
		out.Checksum = &s.Checksum
	}
	return out
}

func (s *snapshotJSON) snapshot() (out api.Snapshot, err error) {
	out = api.Snapshot{Name: s.Name, Size: s.Size}
	if s.Checksum != nil {
		out.Checksum = *s.Checksum
	}
	out.Created, err = time.Parse(snapshotTimeLayout, s.Created)
	return out, err
}

// sourceJSON is the body of PUT /collections/{name}/snapshots/recover.
type sourceJSON struct {
	Location *string `json:"location"`
	Priority string  `json:"priority,omitzero"`
	Checksum string  `json:"checksum,omitzero"`
	APIKey   string  `json:"api_key,omitzero"`
	From     string  `json:"from,omitzero"`
}

// SnapshotSourceOf returns the body that ReadSnapshotSource reads.
func SnapshotSourceOf(s api.SnapshotSource) any {
	return sourceJSON{Location: &s.Location, Checksum: s.Checksum, APIKey: s.APIKey, From: s.From}
}

// ReadSnapshotSource reads the body of PUT /collections/{name}/snapshots/recover.
func ReadSnapshotSource(body []byte) (source api.SnapshotSource, err error) {
	var b sourceJSON
	if err := decode(body, &b); err != nil {
		return source, err
	}
	if b.Location == nil {
		return source, missing("location")
	}
	source = api.SnapshotSource{Location: *b.Location, APIKey: b.APIKey, RecoverOptions: api.RecoverOptions{Checksum: b.Checksum, From: b.From}}
	if err := CheckPriority(b.Priority); err != nil {
		return source, InBody(err)
	}
	if err := source.Check(); err != nil {
		return source, InBody(err)
	}
	return source, nil
}

// CheckPriority refuses unknown priorities of a snapshot. The known ones have no effect.
func CheckPriority(priority string) error {
	switch priority {
	case "", "no_sync", "snapshot", "replica":
		return nil
	}
	return api.Errorf(api.KindInvalid, "priority: expected no_sync, snapshot or replica, got %q",
		api.Excerpt(priority))
}
