// Package auth decides who may use the server and what they may do, whatever protocol they use.
package auth

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
)

// Permission is what an operation requires, and what a credential grants. Each permission includes
// all permissions that are listed before it. The zero value means that an operation has declared no
// permission. Such an operation is refused to everybody.
type Permission uint8

// The permissions.
const (
	Open     Permission = iota + 1 // no key needed
	Read                           // read points and settings
	Write                          // change points
	Maintain                       // make and drop payload indexes and snapshots
	Manage                         // change collections and aliases
)

func (p Permission) String() string {
	return [...]string{"undeclared", "open", "read", "write", "maintain", "manage"}[p]
}

// permissionOf maps the access of a token to a permission.
var permissionOf = [...]Permission{
	token.None:        Open,
	token.Read:        Read,
	token.WritePoints: Write,
	token.Write:       Maintain,
	token.Manage:      Manage,
}

// Scope says what the caller of an operation must have permission for: the whole server, or certain
// collections. The zero value is invalid: an operation without a scope is refused to everybody.
type Scope uint8

// The scopes.
const (
	ScopeServer     Scope = iota + 1 // the whole server: access to single collections is not enough
	ScopeCollection                  // the whole collection that the request is for

	// ScopeTenant is like ScopeCollection, but a tenant's part of the collection is enough, too. The
	// operation must use the name that Authorize returns, which then names that part.
	ScopeTenant

	// ScopeTeam is for everything that a team has: tasks, queues, agents and states. Permission for
	// the team of the request is enough. A request that is not for a team needs permission for the
	// server.
	ScopeTeam
	// ScopeQueues is like ScopeTeam, but a token for single queues is enough, too. The operation
	// must use the scheduler that Caller.Tasks returns. This scheduler refuses access to all other
	// queues, or leaves them out of its responses.
	ScopeQueues
	// ScopeRun is like ScopeQueues, but a ticket for a run is enough, too. A ticket opens no other
	// scope.
	ScopeRun
	// ScopeMemories is like ScopeTenant, but a token for the memories of one scope is enough,
	// too. The operation must use what Caller.Memories returns.
	ScopeMemories

	// ScopeChecked is for operations that themselves check the permission for each of their steps.
	// Everybody with a valid credential may call them.
	ScopeChecked

	// ScopeListed is for operations that list collections or what belongs to them. Everybody who
	// may read a whole collection may call these operations. The response leaves out whatever the
	// caller may not read.
	ScopeListed
)

// OfCollection reports whether operations with this scope are for a collection.
func (s Scope) OfCollection() bool {
	return s == ScopeCollection || s == ScopeTenant || s == ScopeMemories
}

// OfScheduler reports whether operations with this scope use a scheduler.
func (s Scope) OfScheduler() bool {
	return s == ScopeTeam || s == ScopeQueues || s == ScopeRun
}

// CheckName returns an error unless operations with this scope accept the name of a collection.
func (s Scope) CheckName(collection string) error {
	if s == ScopeCollection {
		return api.CheckCollectionName(collection)
	}
	return api.CheckCollectionOrPart(collection)
}

// Caller is the sender of a request, with the permissions of the credential that it sent. The zero
// value has no permissions.
//
// A token can be limited to parts of the server: collections, the memories of one scope, teams or
// queues. Operations do not check these limits. Each operation only declares a Scope. A token for
// one kind of part may call an operation only if the operation's Scope mentions that kind or is
// ScopeChecked. A tenant's token is further limited to the tenant's share of each part.
type Caller struct {
	credential string // kind of credential, for texts and the log; never the credential itself
	subject    string // from a token that names one
	principal  quota.Principal
	valid      *validity  // nil unless the credential is a token or a ticket
	ticket     *runTicket // nil unless the credential is a ticket for a run
	everywhere Permission
	tenant     string        // "": the token is not limited to a tenant
	staff      bool          // the token of a tenant sees how its tasks are done; see customers.go
	listed     func() listed // nil unless the credential is a token
	allTeams   []token.Team  // permissions for teams
	allQueues  []token.Queue // permissions for single queues of any team

	// The method In sets these fields:
	teamName string
	team     Permission    // for everything that the team of the request has
	queues   []token.Queue // the elements of allQueues that belong to the team of the request
}

// listed has the permissions of a token for single collections, and for the memories of a scope.
type listed struct {
	collections []token.Collection
	memories    []token.Memories
}

// resolved returns a function that replaces aliases by their collections. It does so once, because
// all checks of a request must agree, and not before its first call, because a node of a cluster
// must first catch up.
func (l listed) resolved(e Engine) func() listed {
	return sync.OnceValue(func() listed {
		for i := range l.collections {
			l.collections[i].Name = e.ResolveAlias(l.collections[i].Name)
		}
		for i := range l.memories {
			l.memories[i].Collection = e.ResolveAlias(l.memories[i].Collection)
		}
		return l
	})
}

// listedFor returns the token's list and the collection of a name. The list is empty if the token
// is a tenant's, and the name is not that of its part.
func (c *Caller) listedFor(name string) (_ listed, collection string) {
	collection, tenant, _ := api.SplitTenant(name)
	if c.listed == nil || c.tenant != "" && c.tenant != tenant {
		return listed{}, collection
	}
	return c.listed(), collection
}

// Within returns the name of the caller's part of a collection: the tenant's part if its token has
// a tenant, and otherwise the name itself. It does not change a name that has a tenant.
func (c *Caller) Within(name string) string {
	if _, _, named := api.SplitTenant(name); named || c.tenant == "" {
		return name
	}
	return api.OfTenant(name, c.tenant)
}

// In sets the team that a request is for. An empty name means that the request is for no team. This
// method must be called before Authorize. Otherwise, the sender may use no team and no queue.
func (c *Caller) In(team string) {
	c.teamName = team
	c.team, c.queues = 0, nil
	for _, one := range c.allTeams {
		if one.Name == team {
			c.team = permissionOf[one.Access]
		}
	}
	for _, one := range c.allQueues {
		if one.Team == team {
			c.queues = append(c.queues, one)
		}
	}
}

// Credential returns the kind of credential that the caller has sent, for the log.
func (c *Caller) Credential() string { return c.credential }

// Tenant returns the tenant for which the caller uses a collection, which may be empty: that of its
// token, or else the one that the name of the collection has.
func (c *Caller) Tenant(collection string) string {
	_, named, _ := api.SplitTenant(collection)
	return cmp.Or(c.tenant, named)
}

// Principal identifies the caller in the limits that clients share: by its tenant, or else by its
// key or token.
func (c *Caller) Principal() quota.Principal {
	if c.everywhere >= Manage {
		return quota.Owner
	}
	return c.principal
}

// Subject returns the subject of the caller's token, if it names one.
func (c *Caller) Subject() string { return c.subject }

// Sender names the caller as the sender of an answer or a message: by the subject of its token, or
// else by its tenant or the kind of its credential. It is empty if the server has no key.
func (c *Caller) Sender() string {
	switch {
	case c.ticket != nil && c.subject != "": // the subject has not answered itself
		return "ticket of " + c.Author()
	case c.subject != "":
		return c.Author()
	case c.tenant != "":
		return "token of " + c.tenant
	case c.credential == credentialNone:
		return ""
	}
	return c.credential
}

// Author returns the subject for use as the author of a memory. It shortens a subject that is too
// long for that.
func (c *Caller) Author() string {
	return strings.ToValidUTF8(c.subject[:min(len(c.subject), api.MaxMemoryScopeBytes)], "")
}

// May reports whether the caller has permission p for a whole collection, or for the tenant's part
// that the name stands for. The name must not be an alias.
func (c *Caller) May(p Permission, name string) bool {
	if c.everywhere >= p {
		return true
	}
	l, collection := c.listedFor(name)
	return slices.ContainsFunc(l.collections, func(one token.Collection) bool {
		return one.Name == collection && permissionOf[one.Access] >= p
	})
}

// Sees reports whether a list of collections shows the caller this one.
func (c *Caller) Sees(collection string) bool { return c.May(Read, c.Within(collection)) }

// MayEverywhere reports whether the caller has permission p for the whole server.
func (c *Caller) MayEverywhere(p Permission) bool { return c.everywhere >= p }

// Denial says why a caller was refused. It is not an api.Error, because it does not come from
// the engine. Each protocol turns it into a response of its own.
type Denial struct {
	Kind DenialKind
	Text string
}

func (d *Denial) Error() string { return d.Text }

// DenialKind distinguishes denials.
type DenialKind uint8

// The kinds of denials.
const (
	NoKey     DenialKind = iota + 1 // no key, or a wrong one
	BadToken                        // a token that is not valid, or has expired
	Forbidden                       // the credential does not permit the operation
)
