package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
)

type tokenCmd struct {
	APIKey      string        `help:"The server's key, which signs the token." placeholder:"KEY" name:"api-key" setting:""`
	APIKeyFile  string        `help:"File with that key in its first line." placeholder:"FILE" name:"api-key-file" setting:""`
	Access      string        `help:"Permission for all collections: r to read, m for everything." enum:"r,m," default:"" placeholder:"r|m"`
	Collections []string      `help:"Permission for one collection: r (read), prw (also write points) or rw (also indexes and snapshots); repeatable." name:"collection" sep:"none" placeholder:"NAME=ACCESS"`
	Queues      []string      `help:"Permission for one queue: r (read its tasks), submit, work (as an agent) or rw (both); with TEAM/ for a team's queue; repeatable." name:"queue" sep:"none" placeholder:"[TEAM/]NAME=ACCESS"`
	Teams       []string      `help:"Permission for everything that one team has: r or rw; repeatable." name:"team" sep:"none" placeholder:"NAME=ACCESS"`
	Memories    []string      `help:"Permission for the memories of --scope in one collection: r or rw; repeatable." name:"memories" sep:"none" placeholder:"COLLECTION=ACCESS"`
	Scope       []string      `help:"With --memories: whose memories, by user_id, agent_id, session_id or run_id; repeatable." sep:"none" placeholder:"PART=VALUE"`
	Tenant      *string       `help:"Limit the collections, memories and queues to the data of this tenant." placeholder:"NAME"`
	Staff       bool          `help:"With --tenant: also show the steps, logs, tracebacks and all questions of its tasks."`
	Exp         time.Duration `help:"How long the token is valid (default: 24h); 0 means forever." default:"24h" placeholder:"TIME"`
	Subject     string        `help:"User of the token; shown in the server's log." placeholder:"NAME"`
	ValueExists string        `help:"The token is valid only while this collection has a point with the values of --match." placeholder:"NAME"`
	Match       []string      `help:"With --value-exists: a payload path and its value, a string, an integer, true or false; repeatable." sep:"none" placeholder:"PATH=VALUE"`
}

// Help is shown by token --help.
func (tokenCmd) Help() string {
	return `Examples:

    vectord token --api-key-file key --access r --exp 720h
    vectord token --api-key-file key --collection papers=r --collection notes=prw --subject alice
    vectord token --api-key-file key --queue mail=work --memories notes=rw --scope user_id=ada
    vectord token --api-key-file key --tenant acme --collection notes=prw --queue mail=submit
    vectord token --api-key-file key --access m --exp 0 --value-exists users --match name=alice

Prints the token. Clients send it instead of a key, as api-key or as a bearer token. The server must run with --jwt-rbac and
have this key as its --api-key. A token can be revoked before it expires only by changing the key, or by deleting the point
that --value-exists requires.

An integer, true or false as a value of --match has that type. Quotes make it a string: --match 'n="7"'.`
}

// Run creates and prints a token.
func (c *tokenCmd) Run(s *session) error {
	key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
	if err != nil {
		return err
	}
	if key == "" {
		return errors.New("the server's key must sign the token: give --api-key or --api-key-file")
	}
	claims, err := c.claims()
	if err != nil {
		return err
	}
	text, err := token.Sign(key, claims)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Stdout, text)
	return err
}

func (c *tokenCmd) claims() (*token.Claims, error) {
	claims := &token.Claims{Subject: c.Subject, Staff: c.Staff}
	parts := len(c.Collections) + len(c.Queues) + len(c.Teams) + len(c.Memories)
	switch {
	case c.Access != "" && parts > 0:
		return nil, errors.New("--access is for the whole server and flags such as --collection for parts of it: " +
			"give only one of them")
	case c.Access == "" && parts == 0:
		return nil, errors.New("give --access, --collection, --queue, --team or --memories to say what the token permits")
	case (len(c.Memories) == 0) != (len(c.Scope) == 0):
		return nil, errors.New("--memories and --scope must be given together")
	case c.Exp < 0:
		return nil, fmt.Errorf("--exp: %v is in the past", c.Exp)
	case (c.ValueExists == "") != (len(c.Match) == 0):
		return nil, errors.New("--value-exists and --match must be given together")
	}
	if c.Tenant != nil { // an empty one must not open the data of all
		if err := api.CheckTenant(*c.Tenant); err != nil {
			return nil, fmt.Errorf("--%w", err)
		}
		claims.Tenant = *c.Tenant
	}
	var err error
	if c.Access != "" {
		if claims.Access, err = token.ParseAccess(c.Access); err != nil {
			return nil, fmt.Errorf("--access: %w", err)
		}
	}
	if err := c.addParts(claims); err != nil {
		return nil, err
	}
	if c.Exp > 0 {
		claims.Expires = time.Now().Add(c.Exp)
	}
	if c.ValueExists != "" {
		claims.Exists = &token.Exists{Collection: c.ValueExists}
		for _, pair := range c.Match {
			path, value, ok := strings.Cut(pair, "=")
			if !ok {
				return nil, fmt.Errorf("--match: expected PATH=VALUE, got %q", pair)
			}
			claims.Exists.Matches = append(claims.Exists.Matches, token.Match{Key: path, Value: jsonValue(value)})
		}
	}
	return claims, nil
}

// addParts adds to claims which collections, queues, teams and memories the token gives access to.
func (c *tokenCmd) addParts(claims *token.Claims) error {
	for _, pair := range c.Collections {
		name, access, err := permittedCollection("collection", pair)
		if err != nil {
			return err
		}
		claims.Collections = append(claims.Collections, token.Collection{Name: name, Access: access})
	}
	for _, pair := range c.Queues {
		name, access, err := permitted("queue", pair, token.ParseQueueAccess)
		if err != nil {
			return err
		}
		team, queue, ok := strings.Cut(name, "/")
		if !ok {
			team, queue = "", name
		} else if team == "" {
			return fmt.Errorf("--queue %s: the name of the team is empty", pair)
		}
		claims.Queues = append(claims.Queues, token.Queue{Team: team, Name: queue, Access: access})
	}
	for _, pair := range c.Teams {
		name, access, err := permitted("team", pair, token.ParseAccess)
		if err != nil {
			return err
		}
		claims.Teams = append(claims.Teams, token.Team{Name: name, Access: access})
	}
	scope, err := c.memoryScope()
	if err != nil {
		return err
	}
	for _, pair := range c.Memories {
		name, access, err := permittedCollection("memories", pair)
		if err != nil {
			return err
		}
		claims.Memories = append(claims.Memories, token.Memories{Collection: name, Scope: scope, Access: access})
	}
	return nil
}

// permitted splits the value of a flag into a name and an access.
func permitted[A any](flag, pair string, parse func(string) (A, error)) (name string, access A, err error) {
	at := strings.LastIndexByte(pair, '=')
	if at < 0 {
		return "", access, fmt.Errorf("--%s: expected NAME=ACCESS, got %q", flag, pair)
	}
	if access, err = parse(pair[at+1:]); err != nil {
		return "", access, fmt.Errorf("--%s %s: %w", flag, pair, err)
	}
	return pair[:at], access, nil
}

// permittedCollection is like permitted, and refuses the name of a tenant's part.
func permittedCollection(flag, pair string) (string, token.Access, error) {
	name, access, err := permitted(flag, pair, token.ParseAccess)
	if whole, tenant, ok := api.SplitTenant(name); ok {
		err = fmt.Errorf("--%s %s: name the collection %s, and add --tenant %s", flag, pair, whole, tenant)
	}
	return name, access, err
}

func (c *tokenCmd) memoryScope() (scope api.MemoryScope, err error) {
	parts := map[string]*string{"user_id": &scope.UserID, "agent_id": &scope.AgentID, "session_id": &scope.SessionID,
		"run_id": &scope.RunID}
	for _, pair := range c.Scope {
		part, value, _ := strings.Cut(pair, "=")
		if parts[part] == nil || value == "" || *parts[part] != "" {
			return scope, fmt.Errorf("--scope: expected user_id, agent_id, session_id or run_id once, as PART=VALUE, got %q", pair)
		}
		*parts[part] = value
	}
	return scope, nil
}
