package engine

import (
	"cmp"
	"io"
	"net/url"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/snapshot"
)

// A snapshot stays on the node that made it. But a client behind a load balancer cannot choose its
// node, so every node also serves the snapshots of the others.

// SnapshotFile names a file in the snapshot directory of a node.
type SnapshotFile struct {
	Collection string // never an alias; empty: a snapshot of all collections
	Name       string
	Location   string // a file: URL, instead of the other fields
}

// SnapshotFiles gives access to the snapshot directories of one or more nodes. For a file that is
// certainly in none of them, the error has KindNotFound.
type SnapshotFiles interface {
	List(collection string) ([]api.Snapshot, error)
	Open(f SnapshotFile) (content io.ReadCloser, size int64, err error)
	Delete(f SnapshotFile) error
}

// OwnSnapshots returns the snapshots of this node alone, to serve them to other nodes.
func (s *snapshotter) OwnSnapshots() SnapshotFiles { return ownSnapshots{s.dir} }

// ownSnapshots implements SnapshotFiles for this node.
type ownSnapshots struct{ dir snapshot.Dir }

func (o ownSnapshots) List(collection string) ([]api.Snapshot, error) { return o.dir.List(collection) }

func (o ownSnapshots) Delete(f SnapshotFile) error { return o.dir.Remove(f.Collection, f.Name) }

func (o ownSnapshots) Open(f SnapshotFile) (content io.ReadCloser, size int64, err error) {
	if f.Location == "" {
		content, size, err = o.dir.Open(f.Collection, f.Name)
	} else {
		var location *url.URL
		if location, err = parseLocation(f.Location); err != nil {
			return nil, 0, err
		}
		content, size, err = o.dir.OpenLocation(location)
	}
	if err != nil {
		return nil, 0, err // content holds a nil *os.File, so it is not nil itself
	}
	return content, size, nil
}

func parseLocation(text string) (*url.URL, error) {
	location, err := url.Parse(text)
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "location: %.200q is not a URL", text)
	}
	return location, nil
}

// Snapshots returns the snapshots of a collection, or of all collections if name is empty, ordered
// by name. In a cluster, it lists the snapshots of all nodes that answer.
func (s *snapshotter) Snapshots(name string) ([]api.Snapshot, error) {
	if name != "" {
		if _, err := s.catalog.Resolve(name); err != nil {
			return nil, err
		}
	}

	owner := s.snapshotOwner(name)
	list, err := s.dir.List(owner)
	if err != nil || s.others == nil {
		return list, err
	}
	theirs, err := s.others.List(owner)
	if err != nil {
		return nil, err
	}

	// Nodes that share a directory all have the same files.
	list = append(list, theirs...)
	slices.SortStableFunc(list, func(a, b api.Snapshot) int { return cmp.Compare(a.Name, b.Name) })
	return slices.CompactFunc(list, func(a, b api.Snapshot) bool { return a.Name == b.Name }), nil
}

// OpenSnapshot opens a snapshot of a collection, or of all collections if name is empty, and
// returns its size. The caller closes it. It stays readable even if the snapshot is deleted in the
// meantime.
func (s *snapshotter) OpenSnapshot(name, snapshot string) (io.ReadCloser, int64, error) {
	f := SnapshotFile{Collection: s.snapshotOwner(name), Name: snapshot}
	content, size, err := s.OwnSnapshots().Open(f)
	if api.KindOf(err) == api.KindNotFound {
		return s.openElsewhere(f, err)
	}
	return content, size, err
}

// openElsewhere opens a file on another node. If no node has the file, it returns the error absent.
func (s *snapshotter) openElsewhere(f SnapshotFile, absent error) (io.ReadCloser, int64, error) {
	if s.others == nil {
		return nil, 0, absent
	}

	content, size, err := s.others.Open(f)
	if api.KindOf(err) == api.KindNotFound {
		return nil, 0, absent
	}
	return content, size, err
}

// DeleteSnapshot removes a snapshot of a collection, or of all collections if name is empty. In a
// cluster, it removes the file from all nodes that answer, because an operator may have copied it.
func (s *snapshotter) DeleteSnapshot(name, snapshot string) error {
	f := SnapshotFile{Collection: s.snapshotOwner(name), Name: snapshot}
	here := s.OwnSnapshots().Delete(f)
	failed := here != nil && api.KindOf(here) != api.KindNotFound
	if failed || s.others == nil {
		return here
	}

	elsewhere := s.others.Delete(f)
	if here == nil || api.KindOf(elsewhere) == api.KindNotFound {
		return here
	}
	return elsewhere
}
