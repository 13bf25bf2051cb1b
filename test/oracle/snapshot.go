package oracle

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// snapshot is a copy of one collection or of all. The file that a client gets is just a text that
// identifies the snapshot.
type snapshot struct {
	api.Snapshot
	owner       string
	content     string
	collections map[string]*collection
}

func (m *Model) noSnapshot(name string) error {
	return api.Errorf(api.KindNotFound, "Snapshot `%s` doesn't exist!", name)
}

// owner resolves an alias. The caller holds m.mu.
func (m *Model) owner(name string) string {
	if target, ok := m.aliases[name]; ok {
		return target
	}
	return name
}

// CreateSnapshot copies a collection, or all of them if name is empty.
func (m *Model) CreateSnapshot(_ context.Context, name string) (api.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := snapshot{owner: m.owner(name), collections: map[string]*collection{}}
	if name != "" {
		if _, err := m.find(name); err != nil {
			return api.Snapshot{}, err
		}
	}
	for n, c := range m.collections {
		if name == "" || n == s.owner {
			s.collections[n] = &collection{config: c.config, points: maps.Clone(c.points)}
		}
	}
	m.made++
	s.content = fmt.Sprintf("snapshot %d", m.made)
	sum := sha256.Sum256([]byte(s.content))
	s.Created = time.Unix(int64(m.made), 0)
	s.Name = api.SnapshotName(s.owner, s.Created, fmt.Sprint(m.made))
	s.Size, s.Checksum = int64(len(s.content)), hex.EncodeToString(sum[:])
	m.snapshots = append(m.snapshots, s)
	return s.Snapshot, nil
}

// Snapshots lists the snapshots of a collection, or of the node if name is empty.
func (m *Model) Snapshots(name string) ([]api.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if name != "" {
		if _, err := m.find(name); err != nil {
			return nil, err
		}
	}
	var list []api.Snapshot
	for _, s := range m.snapshots {
		if s.owner == m.owner(name) {
			list = append(list, s.Snapshot)
		}
	}
	slices.SortFunc(list, func(a, b api.Snapshot) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

func (m *Model) snapshotAt(owner, name string) int {
	return slices.IndexFunc(m.snapshots, func(s snapshot) bool { return s.owner == m.owner(owner) && s.Name == name })
}

// OpenSnapshot returns the file that a client gets for a snapshot.
func (m *Model) OpenSnapshot(owner, name string) (io.ReadCloser, int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := m.snapshotAt(owner, name)
	if i < 0 {
		return nil, 0, m.noSnapshot(name)
	}
	return io.NopCloser(strings.NewReader(m.snapshots[i].content)), m.snapshots[i].Size, nil
}

// DeleteSnapshot deletes a snapshot.
func (m *Model) DeleteSnapshot(owner, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := m.snapshotAt(owner, name)
	if i < 0 {
		return m.noSnapshot(name)
	}
	m.snapshots = slices.Delete(m.snapshots, i, i+1)
	return nil
}

// RecoverSnapshot replaces a collection by its copy in the snapshot at file:///NAME.
func (m *Model) RecoverSnapshot(_ context.Context, name string, source api.SnapshotSource) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.IndexFunc(m.snapshots, func(s snapshot) bool { return "file:///"+s.Name == source.Location })
	if i < 0 {
		return m.noSnapshot(source.Location)
	}
	return m.recover(name, m.snapshots[i], source.RecoverOptions)
}

// ReceiveSnapshot reads a file that OpenSnapshot has returned.
func (m *Model) ReceiveSnapshot(_ context.Context, name string, content io.Reader, o api.RecoverOptions) (func(context.Context) error, error) {
	b, err := io.ReadAll(content)
	if err != nil {
		return nil, err
	}
	return func(context.Context) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		i := slices.IndexFunc(m.snapshots, func(s snapshot) bool { return bytes.Equal(b, []byte(s.content)) })
		if i < 0 {
			return api.Errorf(api.KindInvalid, "the snapshot is damaged or is none")
		}
		return m.recover(name, m.snapshots[i], o)
	}, nil
}

func (m *Model) recover(name string, s snapshot, o api.RecoverOptions) error {
	if o.Checksum != "" && !strings.EqualFold(o.Checksum, s.Checksum) {
		return api.Errorf(api.KindInvalid, "the snapshot's checksum is %s, expected %s", s.Checksum, o.Checksum)
	}
	name = m.owner(name)
	from := cmp.Or(o.From, s.owner, name)
	c, ok := s.collections[from]
	if !ok {
		return api.Errorf(api.KindNotFound, "the snapshot has no collection `%s`", from)
	}
	m.collections[name] = &collection{config: c.config, points: maps.Clone(c.points)}
	return nil
}
