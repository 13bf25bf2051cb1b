package journal

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Memory is a Batch for the journal of a task that is only in memory. The zero value is empty. It
// is safe for concurrent use.
type Memory struct {
	mu   sync.Mutex // guards rows
	rows map[string][]byte
}

// Row implements Rows. A nil Memory is empty.
func (m *Memory) Row(_ byte, key []byte) (row []byte, ok bool, err error) {
	if m == nil {
		return nil, false, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	row, ok = m.rows[string(key)]
	return bytes.Clone(row), ok, nil
}

// ScanRows implements Rows. fn must not use m.
func (m *Memory) ScanRows(_ byte, from []byte, fn func(key, row []byte) (more bool, err error)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(m.rows)) {
		if key < string(from) {
			continue
		}
		if more, err := fn([]byte(key), m.rows[key]); !more || err != nil {
			return err
		}
	}
	return nil
}

// Bytes returns about how much memory the rows take. A nil Memory is empty.
func (m *Memory) Bytes() (n int) {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, row := range m.rows {
		n += len(key) + len(row) + itemBytes
	}
	return n
}

// PutRow implements Batch.
func (m *Memory) PutRow(_ byte, key, value []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rows == nil {
		m.rows = map[string][]byte{}
	}
	m.rows[string(key)] = bytes.Clone(value)
}

// DeleteRow implements Batch.
func (m *Memory) DeleteRow(_ byte, key []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.rows, string(key))
}

// DropRows implements Batch.
func (m *Memory) DropRows(_ byte, prefix []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.rows, func(key string, _ []byte) bool { return strings.HasPrefix(key, string(prefix)) })
}
