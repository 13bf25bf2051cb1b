// Package auth decides who may use the server and what they may do, whatever protocol they use.
package auth

import (
	"cmp"
	"strings"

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
	ScopeCollection                  // the collection that the request is for

	// ScopeTeam is for everything that a team has: tasks, queues, agents and states. Permission for
	// the team of the request is enough. A request that is not for a team needs permission for the
	// server.
	ScopeTeam
	// ScopeQueues is like ScopeTeam, but a token for single queues is enough, too. The operation
	// must use the scheduler that Caller.Tasks returns. This scheduler refuses access to all other
	// queues, or leaves them out of its responses.
	ScopeQueues
	// ScopeMemories is like ScopeCollection, but a token for the memories of one scope is enough,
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

// Caller is the sender of a request, with the permissions of the credential that it sent. The zero
// value has no permissions.
//
// A token can be limited to parts of the server: collections, the memories of one scope, teams or
// queues. Operations do not check these limits. Each operation only declares a Scope. A token for
// one kind of part may call an operation only if the operation's Scope mentions that kind or is
// ScopeChecked.
type Caller struct {
	credential string // kind of credential, for texts and the log; never the credential itself
	subject    string // from a token that names one
	principal  quota.Principal
	valid      *validity // nil unless the credential is a token
	everywhere Permission
	only       []token.Collection // permissions for single collections
	memories   []token.Memories   // permissions for parts of collections
	allTeams   []token.Team       // permissions for teams
	allQueues  []token.Queue      // permissions for single queues of any team

	// The method In sets these fields:
	team   Permission    // for everything that the team of the request has
	queues []token.Queue // the elements of allQueues that belong to the team of the request
}

// In sets the team that a request is for. An empty name means that the request is for no team. This
// method must be called before Authorize. Otherwise, the sender may use no team and no queue.
func (c *Caller) In(team string) {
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

// Principal identifies the caller's key or token in the limits that clients share.
func (c *Caller) Principal() quota.Principal {
	if c.everywhere >= Manage {
		return quota.Owner
	}
	return c.principal
}

// Subject returns the subject of the caller's token, if it names one.
func (c *Caller) Subject() string { return c.subject }

// Sender returns who sends an answer or a message. claimed is the name that the request gives,
// which does not hide the subject of the caller's token.
func (c *Caller) Sender(claimed string) string {
	subject := c.Author()
	if subject == "" || claimed == "" || claimed == subject {
		return cmp.Or(claimed, subject)
	}
	return claimed + " (via " + subject + ")"
}

// Author returns the subject for use as the author of a memory. It shortens a subject that is too
// long for that.
func (c *Caller) Author() string {
	return strings.ToValidUTF8(c.subject[:min(len(c.subject), api.MaxMemoryScopeBytes)], "")
}

// May reports whether the caller has permission p for a collection. collection must
// be the collection's own name, not an alias.
func (c *Caller) May(p Permission, collection string) bool {
	if c.everywhere >= p {
		return true
	}
	for i := range c.only {
		if c.only[i].Name == collection {
			return permissionOf[c.only[i].Access] >= p
		}
	}
	return false
}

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
