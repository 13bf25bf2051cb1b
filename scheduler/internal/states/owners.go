package states

import (
	"bytes"

	"github.com/tidwall/btree"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// This file finds the states of a tenant or of a task.

// noTask is the writer in a command for api.StateWrite.AsTenant. Such a write follows the rules for
// a task's write, but this task never ends. So the first release applies the command correctly.
// Rows may have the id, but clients never see it.
var noTask = api.TaskID(bytes.Repeat([]byte{0xff}, len(api.TaskID{})))

// shown returns an owner as clients see it.
func shown(o api.StateOwner) api.StateOwner {
	if o.TaskID == noTask {
		return api.StateOwner{Tenant: o.Tenant}
	}
	return o
}

// groups has the states of each owner, by their keys. The zero owner has none.
type groups[K comparable] map[K]*btree.Map[string, *state]

// get returns the states of an owner, for reading.
func (g groups[K]) get(owner K) *btree.Map[string, *state] {
	if states := g[owner]; states != nil {
		return states
	}
	return new(btree.Map[string, *state])
}

func (g *groups[K]) add(owner K, st *state) {
	var nobody K
	if owner == nobody {
		return
	}

	if *g == nil {
		*g = groups[K]{}
	}
	states := g.get(owner)
	states.Set(st.Key, st)
	(*g)[owner] = states
}

func (g groups[K]) remove(owner K, st *state) {
	if states := g[owner]; states != nil {
		states.Delete(st.Key)
		if states.Len() == 0 {
			delete(g, owner)
		}
	}
}

// add makes a state known by its key and by its owner.
func (x *States) add(st *state) {
	x.byKey.Set(st.Key, st)
	x.ofTenant.add(st.Tenant, st)
	if st.TaskID != noTask {
		x.ofTask.add(st.TaskID, st)
	}
}

// disown removes a state from the lists of its owner.
func (x *States) disown(st *state) {
	x.ofTenant.remove(st.Tenant, st)
	x.ofTask.remove(st.TaskID, st)
}

// matchTenant refuses a write for another tenant than the state has.
func (x *States) matchTenant(c *commands.PutState, now int64) error {
	old := x.get(c.Key, now)
	if old == nil || old.Tenant == "" || c.Owner.Tenant == "" || c.Owner.Tenant == old.Tenant {
		return nil
	}
	return api.Refuse(api.KindConflict, api.CodeOtherTenant,
		"%s belongs to another tenant than %q: use a key for each tenant, or delete it and create it again without an owner",
		commands.DescribeState(c.Key), c.Owner.Tenant)
}

// ownerAfter returns the owner that a state has after a write; see api.StateWrite.
func (x *States) ownerAfter(c *commands.PutState, now int64) api.StateOwner {
	old := x.get(c.Key, now)
	namesOnlyTenant := c.Owner.TaskID == api.TaskID{} && c.Owner.Tenant != ""
	switch {
	case old == nil, namesOnlyTenant:
		return c.Owner
	case c.Owner.TaskID != old.TaskID: // it must not end with just one of its writers
		return api.StateOwner{Tenant: old.Tenant}
	}
	return old.StateOwner
}

// setLifetime sets the owner and the expiry that a state has after a write.
func (x *States) setLifetime(st *api.State, c *commands.PutState, now int64) {
	st.StateOwner = x.ownerAfter(c, now)

	switch {
	case c.TTLMillis > 0:
		st.TaskID, st.ExpiresAt = api.TaskID{}, api.Timestamp(now+c.TTLMillis)
	case c.KeptMillis > 0 && st.TaskID == c.Owner.TaskID:
		st.ExpiresAt = api.Timestamp(now + c.KeptMillis)
	}
}

// CountByTenant returns how many states each tenant has, including those that have just expired.
func (x *States) CountByTenant() map[string]int {
	x.mu.Lock()
	defer x.mu.Unlock()

	counts := make(map[string]int, len(x.ofTenant))
	for tenant, states := range x.ofTenant {
		counts[tenant] = states.Len()
	}
	return counts
}

// BelongTo reports whether there are states that have the lifetime of a task.
func (x *States) BelongTo(task api.TaskID) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.ofTask[task] != nil
}

// EndWith applies the deletion of a task to its states, until exhausted returns true. It reports
// whether it has finished. A state to which other tasks refer stays until these have ended.
func (x *States) EndWith(b *storage.Batch, task api.TaskID, now int64, exhausted func() bool) (done bool) {
	x.mu.Lock()
	defer x.mu.Unlock()

	for first := true; x.ofTask[task] != nil; first = false {
		if !first && exhausted() {
			return false
		}

		_, st, _ := x.ofTask[task].Min()
		if !x.needed(st.Key) {
			x.remove(b, st)
			continue
		}
		x.ofTask.remove(task, st)
		st.TaskID, st.ExpiresAt = api.TaskID{}, api.Timestamp(now)
		b.PutRow(commands.TableState, []byte(st.Key), commands.AppendState(nil, &st.State, st.size, st.chunks))
	}
	return true
}
