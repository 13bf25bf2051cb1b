// Package catalog keeps the collections of a DB, with their limits and their shard maps.
package catalog

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
)

// MetaGroup is the replication group of the catalog. A shard's group is in the shard's metadata.
const MetaGroup uint32 = 0

// Catalog finds collections by name and alias. Only Apply writes to it.
type Catalog struct {
	// Rates counts requests against the rate limits. It is local to the node, and has its own lock.
	Rates RateLimits
	// OfShard says that this is the catalog in the DB of a distributed shard. It never changes.
	OfShard bool

	mu          sync.RWMutex // guards the fields below
	Collections map[string]*Collection
	byID        map[uint32]*Collection
	Aliases     map[string]string // alias to collection name
	Next        Counters

	// used contains the collections that have had points at any time since the process started. The
	// other collections, which may be many, need no maintenance and add nothing to metrics.
	used        map[uint32]*usage
	activity    *activity              // of the used collections
	unready     map[uint32]*Collection // collections with payload indexes that are still being built
	changing    map[uint32]*Collection // see ChangingModels
	distributed map[uint32]*Collection // see AllDistributed
	staged      map[uint32]string      // names of the staged collections, see StagedName
	teams       map[string]api.ShardPlacement
	leaving     map[uint64][]uint32 // see Leaving; replaced as a whole
	joining     []uint64            // see Joining; replaced as a whole
	shifted     bool                // a distributed collection or a team changed since the last call of ShiftedSince
	sorted      []string            // the names of all collections; nil: not sorted yet
}

// Counters hold the next free ids. No id is used twice, so keys of a dropped shard never
// belong to a newer shard.
type Counters struct {
	Collection uint32 `json:"collection"`
	Shard      uint32 `json:"shard"`
}

// Keys of the catalog in storage. Values are JSON.
const (
	MetaCounters         = "counters"
	MetaVersion          = "version"     // the active version of commands
	MetaReceiptsSince    = "receipts"    // when the log has left version 13, if it had that version
	MetaLog              = "log"         // identifies the log that the data comes from, see DB.BeginLog
	MetaTime             = "time"        // jumps and repairs of the log's time, see Applier.SetTime
	MetaCollectionPrefix = "collection/" // + id in decimal
	MetaAliasPrefix      = "alias/"      // + name
	MetaTeamPrefix       = "team/"       // + name
	MetaLeavingPrefix    = "leaving/"    // + ID of a node
	MetaJoiningPrefix    = "joining/"    // + ID of a node
	MetaSourcePrefix     = "source/"     // + number of a log that has sent outbox messages
	MetaCopiedPrefix     = "copied/"     // + number of a shard that this shard replaces
	MetaPendingPrefix    = "pending/"    // + log index of a write by filter that has not ended
)

// AliasMeta is the stored form of an alias.
type AliasMeta struct {
	Collection string `json:"collection"`
}

// CollectionKey returns the key of a collection in storage.
func CollectionKey(id uint32) string { return fmt.Sprintf("%s%d", MetaCollectionPrefix, id) }

// AliasKey returns the key of an alias in storage.
func AliasKey(name string) string { return MetaAliasPrefix + name }

// New returns an empty catalog.
func New() *Catalog {
	return &Catalog{Collections: map[string]*Collection{}, byID: map[uint32]*Collection{}, Aliases: map[string]string{},
		used: map[uint32]*usage{}, activity: newActivity(),
		unready: map[uint32]*Collection{}, distributed: map[uint32]*Collection{},
		changing: map[uint32]*Collection{}, staged: map[uint32]string{}, teams: map[string]api.ShardPlacement{}, Next: Counters{Collection: 1, Shard: 1}}
}

// Resolve returns the collection with this name or alias. The DB of a shard also accepts a result
// of NameForShards, and returns ErrStale while the shard is being replaced. The call wakes the
// collection.
func (c *Catalog) Resolve(name string) (*Collection, error) {
	var switches string
	if c.OfShard {
		name, switches, _ = strings.Cut(name, switchesMark)
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	switch found := c.lookup(name); {
	case found == nil && c.OfShard:
		return nil, api.Refuse(api.KindNotFound, codeNoCollectionYet, "%v", NoCollection(name))
	case found == nil:
		return nil, NoCollection(name)
	case found.Unreadable(), switches != "" && switches != strconv.Itoa(len(found.Switches.Names)):
		return nil, ErrStale()
	default:
		c.activity.touch(c.used[found.ID])
		return found, nil
	}
}

func (c *Catalog) lookup(name string) *Collection {
	if target, ok := c.Aliases[name]; ok {
		name = target
	}
	return c.Collections[name]
}

// ResolveAlias returns the name of the collection that an alias points to. It returns any other
// name unchanged. A tenant's part of an alias becomes its part of the collection.
func (c *Catalog) ResolveAlias(name string) string {
	if collection, tenant, ok := api.SplitTenant(name); ok {
		return api.OfTenant(c.ResolveAlias(collection), tenant)
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if target, ok := c.Aliases[name]; ok {
		return target
	}
	return name
}

// NoCollection returns the error for a name that no collection has.
func NoCollection(name string) error {
	return api.Errorf(api.KindNotFound, "Collection `%s` doesn't exist!", name)
}

// Get returns the collection with this id, or nil.
func (c *Catalog) Get(id uint32) *Collection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byID[id]
}

// Put stores a new or changed collection.
func (c *Catalog) Put(col *Collection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.set(col)
}

func (c *Catalog) set(col *Collection) {
	if _, ok := c.Collections[col.Name]; !ok {
		c.sorted = nil
	}
	c.Collections[col.Name] = col
	c.byID[col.ID] = col
	if u := c.used[col.ID]; u != nil {
		u.col.Store(col)
		c.activity.touch(u)
	}
	if IsStaged(col.Name) {
		c.staged[col.ID] = col.Name
	}
	if col.Distributed || col.Spreading() {
		c.distributed[col.ID], c.shifted = col, true
	} else {
		c.forgetDistributed(col.ID)
	}
	if slices.ContainsFunc(col.Fields, func(d *payloadindex.Spec) bool { return !d.Ready }) {
		c.unready[col.ID] = col
	} else {
		delete(c.unready, col.ID)
	}
	delete(c.changing, col.ID)
	if col.ChangingModel() {
		c.changing[col.ID] = col
	}
}

// Use marks a collection as used, which means that it has had points, and wakes it. It does nothing
// if the collection no longer exists.
func (c *Catalog) Use(id uint32) {
	if c.wake(id) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if col := c.byID[id]; col != nil {
		c.use(col)
	}
}

// wake wakes a collection, and reports whether it is used.
func (c *Catalog) wake(id uint32) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()

	u := c.used[id]
	c.activity.touch(u)
	return u != nil
}

func (c *Catalog) use(col *Collection) {
	u := c.used[col.ID]
	if u == nil {
		u = &usage{id: col.ID}
		c.used[col.ID] = u
	}

	u.col.Store(col)
	c.activity.touch(u)
}

// forget removes a collection from the maps that are keyed by id.
func (c *Catalog) forget(id uint32) {
	delete(c.byID, id)
	c.activity.remove(c.used[id])
	delete(c.used, id)
	delete(c.unready, id)
	delete(c.changing, id)
	delete(c.staged, id)
	c.forgetDistributed(id)
}

func (c *Catalog) forgetDistributed(id uint32) {
	if c.distributed[id] != nil {
		delete(c.distributed, id)
		c.shifted = true
	}
}

// Remove removes the collection and the aliases that point to it. It returns these aliases, sorted.
func (c *Catalog) Remove(col *Collection) (aliases []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.Collections, col.Name)
	c.sorted = nil
	c.forget(col.ID)
	for alias, target := range c.Aliases {
		if target == col.Name {
			aliases = append(aliases, alias)
			delete(c.Aliases, alias)
		}
	}
	slices.Sort(aliases)
	return aliases
}

// InUse returns the collections that may have points, in random order. Periodic work uses Awake
// instead.
func (c *Catalog) InUse() []*Collection {
	c.mu.RLock()
	defer c.mu.RUnlock()

	all := make([]*Collection, 0, len(c.used))
	for _, u := range c.used {
		all = append(all, u.col.Load())
	}
	return all
}

// Building returns the collections with payload indexes that are still being built, in random
// order.
func (c *Catalog) Building() []*Collection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.unready))
}

// ChangingModels returns the ids of the collections whose model is changing, in ascending order.
func (c *Catalog) ChangingModels() []uint32 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Sorted(maps.Keys(c.changing))
}

// StagedName returns a name for a collection that a recovery fills, and that gets its final name
// afterwards. Clients cannot use the result, because their names contain no slash.
func StagedName(final, unique string) string { return final + stagedMark + unique }

const stagedMark = "/recovering-"

// IsStaged reports whether a name comes from StagedName.
func IsStaged(name string) bool { return strings.Contains(name, stagedMark) }

// FinalName returns the name that a staged collection will get, and any other name unchanged.
func FinalName(name string) string {
	final, _, _ := strings.Cut(name, stagedMark)
	return final
}

// Staged returns the names of the staged collections, in random order.
func (c *Catalog) Staged() []string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.staged))
}

// Names returns the names of all collections in ascending order, without staged ones. The caller
// must not change the slice.
func (c *Catalog) Names() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sorted == nil {
		c.sorted = slices.DeleteFunc(slices.Sorted(maps.Keys(c.Collections)), IsStaged)
	}
	return c.sorted
}

// Count returns the number of collections, without staged ones.
func (c *Catalog) Count() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.Collections) - len(c.staged)
}

// All returns all collections, sorted by name.
func (c *Catalog) All() []*Collection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	all := make([]*Collection, 0, len(c.Collections))
	for _, col := range c.Collections {
		all = append(all, col)
	}
	slices.SortFunc(all, func(a, b *Collection) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// AllAliases returns all aliases, sorted by name.
func (c *Catalog) AllAliases() []api.Alias {
	c.mu.RLock()
	defer c.mu.RUnlock()
	all := make([]api.Alias, 0, len(c.Aliases))
	for name, target := range c.Aliases {
		all = append(all, api.Alias{Name: name, Collection: target})
	}
	slices.SortFunc(all, func(a, b api.Alias) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// ChangeAliases returns a copy of the aliases with the actions applied. It returns an error if an
// action is invalid.
func (c *Catalog) ChangeAliases(actions []api.AliasAction) (map[string]string, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	changed := make(map[string]string, len(c.Aliases)+len(actions))
	for name, target := range c.Aliases {
		changed[name] = target
	}
	create := func(name, target string) error {
		if _, ok := c.Collections[name]; ok {
			return api.Errorf(api.KindExists, "Collection `%s` already exists!", name)
		}
		changed[name] = target
		return nil
	}
	for _, a := range actions {
		switch {
		case a.Create != nil:
			if _, ok := c.Collections[a.Create.Collection]; !ok {
				return nil, NoCollection(a.Create.Collection)
			}
			if err := create(a.Create.Name, a.Create.Collection); err != nil {
				return nil, err
			}
		case a.Rename != nil:
			target, ok := changed[a.Rename.Old]
			if !ok {
				return nil, api.Errorf(api.KindNotFound, "Alias %s does not exist!", a.Rename.Old)
			}
			delete(changed, a.Rename.Old)
			if err := create(a.Rename.New, target); err != nil {
				return nil, err
			}
		default:
			delete(changed, a.Delete)
		}
	}
	return changed, nil
}

// SetAliases replaces all aliases.
func (c *Catalog) SetAliases(aliases map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Aliases = aliases
}

// ShiftedSince reports whether a distributed collection or a team was created, changed or dropped
// since the previous call of ShiftedSince.
func (c *Catalog) ShiftedSince() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	shifted := c.shifted
	c.shifted = false
	return shifted
}

// Shift records that a distributed collection or a team has changed. The next call of ShiftedSince
// returns true.
func (c *Catalog) Shift() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shifted = true
}

// PlacementOf returns the placement of the shard that has this number in the cluster.
func (c *Catalog) PlacementOf(shard uint32) (api.ShardPlacement, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, col := range c.distributed {
		for _, p := range col.Placement {
			if p.Shard == shard {
				return p, true
			}
		}
	}
	return api.ShardPlacement{}, false
}

// SuccessorsOf returns the numbers of the shards that have replaced a shard, or nil if there are
// none.
func (c *Catalog) SuccessorsOf(shard uint32) []uint32 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, col := range c.distributed {
		if col = col.Around(shard); col == nil {
			continue
		}
		if i := layoutOf(col.EarlierLayouts(), shard); i >= 0 {
			return col.shardsAfter(i)
		}
	}
	return nil
}

// SetTeam stores a new or changed placement of a team.
func (c *Catalog) SetTeam(name string, p api.ShardPlacement) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.teams[name], c.shifted = p, true
}

// Leaving returns the nodes that leave the cluster, each with the numbers of the shards and teams
// whose loss the operator has accepted. The caller must not change the result.
func (c *Catalog) Leaving() map[uint64][]uint32 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.leaving
}

// SetLeaving stores whether a node leaves the cluster.
func (c *Catalog) SetLeaving(node uint64, leaving bool, losses []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := map[uint64][]uint32{}
	maps.Copy(next, c.leaving)
	next[node] = losses
	if !leaving {
		delete(next, node)
	}
	c.leaving = next
}

// Joining returns the new nodes that lack their share of the shards, in ascending order. The caller
// must not change the result.
func (c *Catalog) Joining() []uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.joining
}

// SetJoining stores whether a node lacks its share of the shards.
func (c *Catalog) SetJoining(node uint64, joining bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := slices.DeleteFunc(slices.Clone(c.joining), func(other uint64) bool { return other == node })
	if joining {
		next = append(next, node)
		slices.Sort(next)
	}
	c.joining = next
}

// CheckReplacement returns an error if a new collection or alias has a name that it cannot have, or
// if an alias points to a collection that does not exist.
func (c *Catalog) CheckReplacement(collections []Meta, aliases []api.Alias) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	names := map[string]bool{}
	for _, m := range collections {
		if names[m.Name] {
			return api.Errorf(api.KindInvalid, "collection `%s` comes twice", m.Name)
		}
		names[m.Name] = true
		if _, ok := c.Aliases[m.Name]; ok {
			return api.Errorf(api.KindInvalid,
				"Can't create collection with name %s. Alias with the same name already exists", m.Name)
		}
	}
	for _, a := range aliases {
		if err := api.CheckCollectionName(a.Name); err != nil {
			return err
		}
		if _, ok := c.Collections[a.Name]; ok || names[a.Name] {
			return api.Errorf(api.KindExists, "Collection `%s` already exists!", a.Name)
		}
		if _, ok := c.Collections[a.Collection]; !ok && !names[a.Collection] {
			return NoCollection(a.Collection)
		}
	}
	return nil
}

// Replace adds a collection, which replaces an existing collection with the same name. Aliases of
// the replaced collection then point to the new one.
func (c *Catalog) Replace(col *Collection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.Collections[col.Name]; old != nil {
		c.forget(old.ID)
	}
	c.use(col)
	c.set(col)
}

// AllDistributed returns the collections that are distributed or being spread, sorted by
// name.
func (c *Catalog) AllDistributed() []*Collection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.SortedFunc(maps.Values(c.distributed), func(a, b *Collection) int { return strings.Compare(a.Name, b.Name) })
}

// Team returns the placement of a team.
func (c *Catalog) Team(name string) (p api.ShardPlacement, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	p, ok = c.teams[name]
	return p, ok
}

// AllTeams returns all teams, sorted by name.
func (c *Catalog) AllTeams() []api.Team {
	c.mu.RLock()
	defer c.mu.RUnlock()
	teams := make([]api.Team, 0, len(c.teams))
	for name, p := range c.teams {
		teams = append(teams, api.Team{Name: name, ShardPlacement: p})
	}
	slices.SortFunc(teams, func(a, b api.Team) int { return strings.Compare(a.Name, b.Name) })
	return teams
}

// RemoveTeam removes a team and reports whether it existed.
func (c *Catalog) RemoveTeam(name string) (existed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, existed = c.teams[name]; existed {
		delete(c.teams, name)
		c.shifted = true
	}
	return existed
}
