package token

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
)

// Queue is a queue that a token gives access to.
type Queue struct {
	Team   string // the team that has the queue; empty: the queue belongs to no team
	Name   string
	Access QueueAccess
}

// QueueAccess says what a token permits with a queue. It is a set of bits.
type QueueAccess uint8

// The values of QueueAccess, with their spelling in tokens.
const (
	QueueRead   QueueAccess = 1                       // "r": read its tasks
	QueueSubmit QueueAccess = 2 | QueueRead           // "submit": also submit, cancel and answer them
	QueueWork   QueueAccess = 4 | QueueRead           // "work": also lease and complete them, as an agent
	QueueAll    QueueAccess = QueueSubmit | QueueWork // "rw"
)

var queueAccesses = map[string]QueueAccess{"r": QueueRead, "submit": QueueSubmit, "work": QueueWork, "rw": QueueAll}

// ParseQueueAccess parses the spelling of an access in tokens.
func ParseQueueAccess(text string) (QueueAccess, error) {
	if a, ok := queueAccesses[text]; ok {
		return a, nil
	}
	return 0, api.Errorf(api.KindInvalid,
		"access %q is unknown for a queue, expected r, submit, work or rw", shorten(text))
}

// String returns the access as it is spelled in tokens.
func (a QueueAccess) String() string {
	for text, one := range queueAccesses {
		if one == a {
			return text
		}
	}
	return "none"
}

// Team is a team whose tasks, queues, agents and states a token gives access to.
type Team struct {
	Name   string
	Access Access // Read or Write
}

// Memories are the memories of one scope that a token gives access to. They include memories whose
// scope has additional parts. For example, access to the memories of a user includes the memories
// that one agent has of this user.
type Memories struct {
	Collection string // or an alias, which the token follows
	Scope      api.MemoryScope
	Access     Access // Read or Write
}

// element is an element of the claim "access" in its JSON form.
//
// Each field restricts the access. An empty or null field usually comes from a variable that was
// not set. If it were ignored, the token would permit more than intended. So the types of the
// fields refuse empty and null values.
type element struct {
	Access     string            `json:"access"`
	Collection name              `json:"collection,omitempty"`
	Memories   api.ScopeSelector `json:"memories,omitzero"`
	Team       name              `json:"team,omitempty"`
	Queue      name              `json:"queue,omitempty"`
	Payload    json.RawMessage   `json:"payload,omitempty"` // refused, see decodeAccess
}

// name is a name in a token. If it is given, it must not be empty or null.
type name string

// UnmarshalJSON implements json.Unmarshaler.
func (n *name) UnmarshalJSON(b []byte) error {
	var text *string
	if err := json.Unmarshal(b, &text); err != nil {
		return err
	}
	if text == nil || *text == "" {
		return api.Errorf(api.KindInvalid, "a name is empty")
	}
	*n = name(*text)
	return nil
}

// elements returns the list for the claim "access".
func (c *Claims) elements() []element {
	list := []element{}
	for _, one := range c.Collections {
		list = append(list, element{Collection: name(one.Name), Access: one.Access.String()})
	}
	for _, one := range c.Memories {
		list = append(list, element{Collection: name(one.Collection), Memories: api.SelectScope(one.Scope), Access: one.Access.String()})
	}
	for _, one := range c.Teams {
		list = append(list, element{Team: name(one.Name), Access: one.Access.String()})
	}
	for _, one := range c.Queues {
		list = append(list, element{Team: name(one.Team), Queue: name(one.Name), Access: one.Access.String()})
	}
	return list
}

// add adds an element to the claims. The method check validates the claims later.
func (c *Claims) add(e *element) error {
	if e.Queue != "" {
		access, err := ParseQueueAccess(e.Access)
		if e.Collection != "" || e.Memories != (api.ScopeSelector{}) {
			err = api.Errorf(api.KindInvalid, "access: collection and queue cannot be given together")
		}
		c.Queues = append(c.Queues, Queue{string(e.Team), string(e.Queue), access})
		return err
	}
	access, err := ParseAccess(e.Access)
	switch {
	case err != nil:
		return err
	case e.Team != "" && (e.Collection != "" || e.Memories != (api.ScopeSelector{})):
		return api.Errorf(api.KindInvalid, "access: collection and team cannot be given together")
	case e.Team != "":
		c.Teams = append(c.Teams, Team{string(e.Team), access})
	case e.Memories != (api.ScopeSelector{}):
		c.Memories = append(c.Memories, Memories{string(e.Collection), e.Memories.Scope(), access})
	default:
		c.Collections = append(c.Collections, Collection{string(e.Collection), access})
	}
	return nil
}

// checkElements checks the elements of a token. To make clear what the token permits, each
// collection, team and queue may be listed only once. If a team is listed, its queues cannot be
// listed too.
func (c *Claims) checkElements() error {
	if n := len(c.elements()); n > MaxElements {
		return api.Errorf(api.KindInvalid,
			"access: %d collections, teams and queues, at most %d are accepted", n, MaxElements)
	}
	seen := map[string]bool{}
	once := func(err error, what string, names ...string) error {
		if err != nil {
			return fmt.Errorf("access: %w", err)
		}
		key := fmt.Sprintf("%s %q", what, names)
		if seen[key] {
			return api.Errorf(api.KindInvalid, "access: %s %q is given twice", what, names[0])
		}
		seen[key] = true
		return nil
	}
	for _, one := range c.Collections {
		if err := once(one.check(), "collection", one.Name); err != nil {
			return err
		}
	}
	for _, one := range c.Memories {
		if err := once(one.check(), "collection", one.Collection); err != nil {
			return err
		}
	}
	for _, one := range c.Teams {
		if err := once(one.check(), "team", one.Name); err != nil {
			return err
		}
	}
	for _, one := range c.Queues {
		if err := once(one.check(), "queue", one.Name, one.Team); err != nil {
			return err
		}
		if slices.ContainsFunc(c.Teams, func(t Team) bool { return t.Name == one.Team }) {
			return api.Errorf(api.KindInvalid, "access: team %q is given as a whole and with a queue", one.Team)
		}
	}
	return nil
}

func (c Collection) check() error {
	if err := api.CheckCollectionName(c.Name); err != nil {
		return err
	}
	if c.Access < Read || c.Access > Write {
		return api.Errorf(api.KindInvalid, "%v is not for single collections, expected r, prw or rw", c.Access)
	}
	return nil
}

func (m Memories) check() error {
	if err := api.CheckCollectionName(m.Collection); err != nil {
		return err
	}
	if m.Scope == (api.MemoryScope{}) {
		return api.Errorf(api.KindInvalid,
			"the scope of memories is empty, name a user, an agent, a session or a run")
	}
	if err := m.Scope.Check(); err != nil {
		return err
	}
	return readOrWrite("memories", m.Access)
}

func (t Team) check() error {
	if err := api.CheckName("team", t.Name); err != nil {
		return err
	}
	return readOrWrite("a team", t.Access)
}

func (q Queue) check() error {
	if q.Team != "" {
		if err := api.CheckName("team", q.Team); err != nil {
			return err
		}
	}
	if err := api.CheckName("queue", q.Name); err != nil {
		return err
	}
	_, err := ParseQueueAccess(q.Access.String())
	return err
}

func readOrWrite(what string, a Access) error {
	if a != Read && a != Write {
		return api.Errorf(api.KindInvalid, "%v is not for %s, expected r or rw", a, what)
	}
	return nil
}
