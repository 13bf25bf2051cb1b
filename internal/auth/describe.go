package auth

import (
	"errors"

	"github.com/vectord/vectord/api"
)

// Describe returns what a credential permits. A credential that is not valid permits nothing, and
// is no error. The error comes from the engine, as in Authenticate.
func (a *Authorizer) Describe(credential string) (Access, error) {
	c, err := a.Authenticate(credential)
	var denied *Denial
	if errors.As(err, &denied) {
		return Access{KeyRequired: true, Reason: denied.Text, Credential: credentialNone, Permission: named(0)}, nil
	}
	if err != nil {
		return Access{}, err
	}
	d := Access{KeyRequired: len(a.keys) > 0, Accepted: true, Credential: c.credential, Subject: c.subject,
		Tenant: c.tenant, Staff: c.staff, Permission: named(c.everywhere)}
	var l listed
	if c.listed != nil {
		l = c.listed()
	}
	for _, one := range l.collections {
		d.Collections = append(d.Collections, CollectionAccess{Name: one.Name, Permission: named(permissionOf[one.Access])})
	}
	for _, one := range l.memories {
		d.Memories = append(d.Memories,
			MemoriesAccess{Collection: one.Collection, Scope: one.Scope, Permission: named(permissionOf[one.Access])})
	}
	for _, one := range c.allTeams {
		d.Teams = append(d.Teams, TeamAccess{Name: one.Name, Permission: named(permissionOf[one.Access])})
	}
	for _, one := range c.allQueues {
		d.Queues = append(d.Queues, QueueAccess{Name: one.Name, Team: one.Team, Access: one.Access.String()})
	}
	return d, nil
}

// named returns the name of a permission as clients see it. What is open to everybody needs no
// permission, so Open is "none" too.
func named(p Permission) string {
	if p <= Open {
		return "none"
	}
	return p.String()
}

// Access says what a key or token permits.
//
// A Permission is "none", "read", "write", "maintain" or "manage". Each includes those before it.
type Access struct {
	KeyRequired bool   `json:"key_required"`
	Accepted    bool   `json:"accepted"`          // false: there is no key, or it is not valid
	Reason      string `json:"reason,omitempty"`  // why it was not accepted
	Credential  string `json:"credential"`        // none, api-key, alt-api-key, read-only-api-key, token or ticket
	Subject     string `json:"subject,omitempty"` // whom the token is for
	Tenant      string `json:"tenant,omitempty"`  // to whose data the token is limited
	Staff       bool   `json:"staff,omitempty"`   // it also sees the steps, logs and questions of the tenant's tasks

	// Permission is for the whole server. If it is "none", the lists say what is permitted.
	Permission  string             `json:"permission"`
	Collections []CollectionAccess `json:"collections"`
	Memories    []MemoriesAccess   `json:"memories"`
	Teams       []TeamAccess       `json:"teams"`
	Queues      []QueueAccess      `json:"queues"`
}

// CollectionAccess is what a token permits with one collection.
type CollectionAccess struct {
	Name       string `json:"name"`
	Permission string `json:"permission"`
}

// MemoriesAccess is what a token permits with the memories of one scope.
type MemoriesAccess struct {
	Collection string          `json:"collection"`
	Scope      api.MemoryScope `json:"scope"`
	Permission string          `json:"permission"`
}

// TeamAccess is what a token permits with everything that a team has.
type TeamAccess struct {
	Name       string `json:"name"`
	Permission string `json:"permission"`
}

// QueueAccess is what a token permits with one queue. Access is spelled as in tokens: "r",
// "submit", "work" or "rw".
type QueueAccess struct {
	Name   string `json:"name"`
	Team   string `json:"team,omitempty"` // empty: the queue belongs to no team
	Access string `json:"access"`
}
