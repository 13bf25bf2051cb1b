package memory

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// This file gives messages their times and their ids; repeats.go explains the ids.

// ownTimes returns the time of each message, or 0. A reply inherits the time of the message
// before it.
func ownTimes(messages []api.Message) []api.Datetime {
	times := make([]api.Datetime, len(messages))
	for i, m := range messages {
		times[i] = m.Created
		if i > 0 && m.Role == api.RoleAssistant {
			times[i] = cmp.Or(m.Created, times[i-1])
		}
	}
	return times
}

// storedTimes returns the times under which the messages are stored. A message without a time gets
// the next message's, or else the request's.
func (r *request) storedTimes() []api.Datetime {
	var end api.Datetime // of the stored messages
	if len(r.tail) > 0 {
		end = r.tail[0].Created + 1
	}

	times := make([]api.Datetime, len(r.times))
	next := max(r.Created, end)
	for i, own := range slices.Backward(r.times) {
		next = cmp.Or(own, next)

		// A stored message with the same time is up to a microsecond per message ahead.
		if next < end && end <= next+api.MaxConversationMessages {
			next = end
		}
		times[i] = next + api.Datetime(i)
	}
	return times
}

// countsProbed is how many counts of a pair are tried for a message that is said again.
const countsProbed = 64

// nextID returns the id that message i has in the whole conversation: that with the first free
// count.
func (m *Manager) nextID(ctx context.Context, r *request, i int, taken map[api.PointID]bool) (api.PointID, error) {
	before := &asMessages(r.tail)[0]
	if i > 0 {
		before = &r.Messages[i-1]
	}
	pair := pairOf(r.Scope, before, &r.Messages[i])

	ids := make([]api.PointID, countsProbed)
	for count := range ids {
		ids[count] = idIn(r.collection, pair, count)
	}
	found, err := m.lookUp(ctx, r.collection, slices.Clone(ids))
	if err != nil {
		return api.PointID{}, err
	}

	for _, id := range ids {
		if found[id] == nil && !taken[id] {
			return id, nil
		}
	}
	return idIn(r.collection, pair, r.tail[0].ID, int64(r.Created), i), nil // no history will find it
}

// messageIDs returns the ids that messages have without their own times, and with them. For a
// message without a time, both are the same.
func messageIDs(collection string, scope api.MemoryScope, messages []api.Message) (withoutTime, withTime []api.PointID) {
	counts := map[api.PointID]int{}
	nextOccurrence := func(key api.PointID) api.PointID {
		id := idIn(collection, key, counts[key])
		counts[key]++
		return id
	}

	before := &api.Message{}
	for i := range messages {
		m := &messages[i]
		id := nextOccurrence(pairOf(scope, before, m))
		withoutTime = append(withoutTime, id)

		if m.Created != 0 {
			id = nextOccurrence(hashID(scope, textOf(m), int64(m.Created)))
		}
		withTime = append(withTime, id)
		before = m
	}
	return withoutTime, withTime
}

func pairOf(scope api.MemoryScope, before, m *api.Message) api.PointID {
	return hashID(scope, textOf(before), textOf(m))
}

// digestOf returns the short hash of a message for origin.After.
func digestOf(scope api.MemoryScope, m *api.Message) string {
	return hashID(scope, textOf(m)).String()[:8]
}

func textOf(m *api.Message) [3]string { return [3]string{m.Role, m.Name, strings.TrimSpace(m.Content)} }

// idIn returns the id of a message in a collection. It differs from tenant to tenant.
func idIn(collection string, parts ...any) api.PointID {
	_, tenant, _ := api.SplitTenant(collection)
	return hashID(parts...).ForTenant(tenant)
}

// hashID is cryptographic, so that nobody can take an id of another scope.
func hashID(parts ...any) api.PointID {
	h := sha256.New()
	if err := json.NewEncoder(h).Encode(parts); err != nil {
		panic(fmt.Sprintf("the parts of an id have no JSON form: %v", err)) // they are strings, numbers and ids
	}

	id := [16]byte(h.Sum(nil))
	id[6] = id[6]&0x0f | 0x80 // a UUID of version 8
	id[8] = id[8]&0x3f | 0x80
	return api.UUIDID(id)
}
