package flags

import (
	"cmp"
	"context"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/tidwall/btree"

	"github.com/vectord/vectord/api"
)

// Set holds the flags of a node. Any goroutine may call its methods.
type Set struct {
	log     *slog.Logger
	metrics *prometheus.Registry // of this node
	own     ownOutcomes

	mu      sync.RWMutex // guards the fields below
	flags   btree.Map[string, *Flag]
	version uint64        // of the last change of any flag, as numbered by the log
	next    chan struct{} // closed at the next change
}

// NewSet returns an empty set. Guards can watch the metrics in the registry, and the set adds its
// own. nil: there are no other metrics.
func NewSet(log *slog.Logger, metrics *prometheus.Registry) *Set {
	s := &Set{log: log, metrics: cmp.Or(metrics, prometheus.NewRegistry()), next: make(chan struct{})}
	s.metrics.MustRegister(collector{s})
	return s
}

// Follow applies a change from the log to the set. The value is nil if the key was removed. Follow
// keeps no reference to the value. Keys that do not belong to flags are ignored. A flag that cannot
// be read counts as missing, so that programs use their own defaults.
func (s *Set) Follow(key string, version uint64, value []byte) {
	name, ok := flagName(key)
	if !ok {
		return
	}
	flag, err := load(name, value)
	if err != nil {
		s.log.Error("a flag cannot be read: programs use their defaults", "flag", name, "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if flag == nil {
		s.flags.Delete(name)
	} else {
		s.flags.Set(name, flag)
	}
	s.version = max(s.version, version)
	close(s.next)
	s.next = make(chan struct{})
}

// load returns the flag in a document, or nil if there is none.
func load(name string, value []byte) (*Flag, error) {
	if value == nil {
		return nil, nil
	}
	info, err := decodeInfo(name, value)
	if err != nil || info == nil {
		return nil, err
	}
	return Compile(*info)
}

// Get returns a flag, or nil if there is none.
func (s *Set) Get(name string) *Flag {
	s.mu.RLock()
	defer s.mu.RUnlock()
	flag, _ := s.flags.Get(name)
	return flag
}

// All returns the flags, sorted by name.
func (s *Set) All() []*Flag {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.flags.Values()
}

// count returns the number of flags.
func (s *Set) count() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.flags.Len()
}

// Info returns a flag and its state, or an error with CodeFlagNotFound.
func (s *Set) Info(name string) (api.FlagInfo, error) {
	if flag := s.Get(name); flag != nil {
		return flag.Info, nil
	}
	return api.FlagInfo{}, errNotFound(name)
}

// Infos returns all flags and their states, sorted by name.
func (s *Set) Infos() []api.FlagInfo {
	all := s.All()
	infos := make([]api.FlagInfo, len(all))
	for i, flag := range all {
		infos[i] = flag.Info
	}
	return infos
}

// Evaluate returns the result of a flag for the subject with the given attributes; see NewSubject.
func (s *Set) Evaluate(name string, attributes []byte) (api.FlagResult, error) {
	subject, err := NewSubject(attributes)
	if err != nil {
		return api.FlagResult{}, err
	}
	defer subject.Close()
	flag := s.Get(name)
	if flag == nil {
		return api.FlagResult{}, errNotFound(name)
	}
	return flag.Evaluate(subject), nil
}

// EvaluateAll returns the results of all flags for a subject, sorted by the names of the flags.
func (s *Set) EvaluateAll(attributes []byte) ([]api.FlagResult, error) {
	subject, err := NewSubject(attributes)
	if err != nil {
		return nil, err
	}
	defer subject.Close()
	all := s.All()
	results := make([]api.FlagResult, len(all))
	for i, flag := range all {
		results[i] = flag.Evaluate(subject)
	}
	return results, nil
}

// Version returns the version of the last change, and a channel that is closed at the next change.
func (s *Set) Version() (version uint64, next <-chan struct{}) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.version, s.next
}

// Wait returns once the set has reached the given version, or when ctx ends.
func (s *Set) Wait(ctx context.Context, version uint64) error {
	for {
		has, next := s.Version()
		if has >= version {
			return nil
		}
		select {
		case <-next:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func errNotFound(name string) error {
	return api.Refuse(api.KindNotFound, api.CodeFlagNotFound, "there is no flag %q", name)
}
