package tenant

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// This file has the states of a tenant, among them the threads of LangGraph.

const (
	// exportedStates is how many states an export reads at once. Each may have 64 MiB.
	exportedStates = 16
	// referredStateKept is the least time to live of a restored state to which tasks have referred.
	referredStateKept = time.Hour
)

// stateLine is a line of statesFile.
type stateLine struct {
	Team string `json:"team,omitempty"`
	api.State
	Value []byte `json:"value"`
}

// eachStatePage calls fn with the tenant's states in a team, without their values.
func (s *session) eachStatePage(server *client.Client, fn func([]api.State) error) error {
	for list := (api.StateList{Tenant: s.Name, Limit: api.MaxTaskBatch}); ; {
		page, err := server.States().List(s.Ctx, list)
		if err != nil || len(page) == 0 {
			return err
		}

		if err := fn(page); err != nil {
			return err
		}
		list.After = page[len(page)-1].Key
	}
}

// keysByAge returns the keys of the tenant's states in the order of their last writes. A restore
// keeps this order, because programs compare versions, as VectordSaver does.
func (s *session) keysByAge(server *client.Client) (keys []string, err error) {
	versions := map[string]uint64{}
	err = s.eachStatePage(server, func(page []api.State) error {
		for _, st := range page {
			keys, versions[st.Key] = append(keys, st.Key), st.Version
		}
		return nil
	})

	slices.SortFunc(keys, func(a, b string) int { return cmp.Compare(versions[a], versions[b]) })
	return keys, err
}

// exportStates writes the tenant's states, and adds their number to m.
func (s *session) exportStates(out io.Writer, m *manifest) error {
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}

	lines := json.NewEncoder(out)
	for _, team := range slices.Sorted(maps.Keys(schedulers)) {
		keys, err := s.keysByAge(schedulers[team])
		if err != nil {
			return err
		}

		for some := range slices.Chunk(keys, exportedStates) {
			states, err := schedulers[team].States().Read(s.Ctx, some)
			if err != nil {
				return err
			}

			for _, st := range states {
				if err := lines.Encode(stateLine{team, st, st.Value}); err != nil {
					return err
				}
			}
			m.States += len(states)
		}
	}
	return nil
}

// eraseStates deletes the tenant's states in a team.
func (s *session) eraseStates(server *client.Client) (deleted int, err error) {
	err = s.eachStatePage(server, func(page []api.State) error {
		changes := make([]api.StateChange, len(page))
		for i, st := range page {
			changes[i] = api.StateChange{Key: st.Key, Delete: true}
		}

		deleted += len(page)
		_, err := server.States().Write(s.Ctx, changes)
		return err
	})
	return deleted, err
}

// eachExportedState calls fn for each of the states of an export.
func eachExportedState(dir string, m *manifest, fn func(*stateLine) error) error {
	if m.States == 0 {
		return nil
	}
	file, err := os.Open(filepath.Join(dir, statesFile))
	if err != nil {
		return err
	}
	defer file.Close()

	lines := json.NewDecoder(bufio.NewReader(file))
	for number := 1; number <= m.States; number++ {
		var line stateLine
		err := lines.Decode(&line)
		if err == nil {
			err = fn(&line)
		}
		if err != nil {
			return fmt.Errorf("%s, line %d of %d: %w", statesFile, number, m.States, err)
		}
	}
	return nil
}

// checkState returns an error if an exported state cannot be restored.
func (r *taskRestore) checkState(line *stateLine) error {
	if _, err := r.team(line.Team); err != nil {
		return err
	}
	change, _ := r.changeFor(line)
	return api.CheckStateChanges([]api.StateChange{change})
}

// changeFor returns the write that restores a state unless its key is taken. ok is false if the
// state has expired.
func (r *taskRestore) changeFor(line *stateLine) (_ api.StateChange, ok bool) {
	w := api.StateWrite{ContentType: line.ContentType, IfVersion: new(uint64(0))}
	w.Tenant, w.TaskID = r.Name, line.TaskID

	left := time.Until(line.ExpiresAt.Time())
	if line.Refs > 0 { // it must last until the tasks that keep it are restored
		left = max(left, referredStateKept)
	}
	if line.ExpiresAt != 0 {
		w.TTLSeconds = min(max(int(left/time.Second), 1), api.MaxStateTTL)
	}
	return api.StateChange{Key: line.Key, Value: line.Value, StateWrite: w}, line.ExpiresAt == 0 || left > 0
}

// restoreStates writes the states of an export whose keys are free.
func (r *taskRestore) restoreStates(dir string, m *manifest) error {
	b := stateBatch{taskRestore: r}
	if err := eachExportedState(dir, m, b.add); err != nil {
		return err
	}
	if err := b.flush(); err != nil {
		return err
	}

	if b.restored > 0 {
		fmt.Fprintf(r.Stdout, "%s restored\n", terminal.Counted(b.restored, "state"))
	}
	if b.taken > 0 {
		fmt.Fprintf(r.Stderr, "note: %s not restored: the server has others with their keys\n", terminal.Counted(b.taken, "state"))
	}
	return nil
}

// stateBatch collects the states of one team for a request.
type stateBatch struct {
	*taskRestore
	team    string
	changes []api.StateChange
	bytes   int

	restored, taken int
}

func (b *stateBatch) add(line *stateLine) error {
	change, ok := b.changeFor(line)
	if !ok {
		return nil
	}

	fits := line.Team == b.team && len(b.changes) < api.MaxTaskBatch && b.bytes+len(line.Value) <= restoreBytes
	if !fits {
		if err := b.flush(); err != nil {
			return err
		}
	}

	b.team, b.changes = line.Team, append(b.changes, change)
	b.bytes += len(line.Value)
	return nil
}

// flush writes the collected states together, or else one by one.
func (b *stateBatch) flush() error {
	states, changes := b.schedulers[b.team].States(), b.changes
	b.changes, b.bytes = nil, 0

	if len(changes) > 1 {
		_, err := states.Write(b.Ctx, changes)
		if api.CodeOf(err) != api.CodeVersionConflict {
			b.restored += len(changes)
			return err
		}
	}

	for i := range changes {
		c := &changes[i]
		switch _, err := states.Put(b.Ctx, c.Key, c.Value, c.StateWrite); {
		case api.CodeOf(err) == api.CodeVersionConflict:
			b.taken++
		case err != nil:
			return err
		default:
			b.restored++
		}
	}
	return nil
}
