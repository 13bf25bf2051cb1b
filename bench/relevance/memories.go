package relevance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/memory"
)

var memorySetNames = []string{"locomo", "locomo-facts", "locomo-long", "identifiers"}

// beamSetNames need further files, so they are only measured on request.
var beamSetNames = []string{"beam", "beam-context"}

var memorySets = family{
	usual: memorySetNames,
	names: strings.Join(slices.Concat(memorySetNames, beamSetNames), ", "),
	has: func(set string) bool {
		return slices.Contains(memorySetNames, set) || slices.Contains(beamSetNames, set)
	},
	measure: (*Bench).measureMemories,
}

// A user has memories, and asks questions about them.
type user struct {
	memories  []note
	questions []question
}

// A note is a memory, with the names of the facts that it holds.
type note struct {
	text, session string
	created       time.Time
	holds         []string
}

// A question needs some facts, each of which is in a note of its user.
type question struct {
	text  string
	needs []string
}

// memoryBatch is how many memories are stored at once.
const memoryBatch = 100

func (b *Bench) measureMemories(ctx context.Context, set string) (row Row, err error) {
	users, hits := identifierUsers(), 1
	if slices.Contains(beamSetNames, set) {
		users, hits, err = readBEAM(b.Data)
	} else if set != "identifiers" {
		users, hits, err = readLoCoMo(b.Data, set)
	}
	if err != nil {
		return row, err
	}
	drop, err := b.createForTexts(ctx, set)
	if err != nil {
		return row, err
	}
	defer func() { err = errors.Join(err, drop()) }()
	var stored []note // by id
	for i, u := range users {
		for some := range slices.Chunk(u.memories, memoryBatch) {
			memories := make([]api.Memory, len(some))
			for j, n := range some {
				memories[j] = api.Memory{ID: new(api.NumberID(uint64(len(stored)))), Text: n.text,
					Created: api.Datetime(n.created.UnixMicro()), Scope: api.MemoryScope{UserID: fmt.Sprint(i), SessionID: n.session}}
				stored = append(stored, n)
			}
			if _, err := b.Engine.StoreMemories(ctx, set, memories, nil, api.WriteOptions{}); err != nil {
				return row, err
			}
		}
	}
	found := 0.0
	for i, u := range users {
		for _, q := range u.questions {
			best, err := b.find(ctx, set, q.text, api.MemoryScope{UserID: fmt.Sprint(i)}, hits)
			if err != nil {
				return row, err
			}
			row.Cases++
			for _, fact := range q.needs {
				if slices.ContainsFunc(best, func(id api.PointID) bool { return slices.Contains(stored[id.Number()].holds, fact) }) {
					found += 1 / float64(len(q.needs))
				}
			}
		}
	}
	row.Measure, row.Percent = fmt.Sprint("recall@", hits), 100*found/float64(max(row.Cases, 1))
	if set == "beam-context" {
		row.Measure = fmt.Sprint("recall in ", contextTokens, " tokens")
	}
	row.Note = fmt.Sprint(len(stored), " memories")
	return row, nil
}

const contextTokens = 2000

// find returns the memories that a search finds, or that are in the context for a question.
func (b *Bench) find(ctx context.Context, set, text string, scope api.MemoryScope, hits int) (ids []api.PointID, err error) {
	if set == "beam-context" {
		m := memory.New(b.Engine, memory.Options{})
		found, err := m.Recall(ctx, m, set, api.RecallQuery{Text: text, Scope: scope, Tokens: contextTokens})
		for i := range found.Memories {
			ids = append(ids, found.Memories[i].ID)
		}
		return ids, err
	}
	found, err := b.Engine.SearchMemories(ctx, set, api.MemoryQuery{Text: text, Limit: hits, Scope: scope})
	for i := range found {
		ids = append(ids, found[i].ID)
	}
	return ids, err
}

// identifierUsers generates users whose notes differ mainly by an identifier. A question names one.
func identifierUsers() (users []user) {
	const notes = 200
	rng := rand.New(rand.NewPCG(1, 0))
	pick := func(all string) string { return strings.Split(all, ",")[rng.IntN(strings.Count(all, ",")+1)] }
	first := strings.Fields("Ali Bea Chen Dara Eli Femi Gita Hugo Ines Jon Kira Luis Mira Nils Olga")
	last := strings.Fields("Abbott Bauer Costa Diallo Engel Ferrari Gupta Horvat Ito Jovic Keller Larsen Mendez Nagy Olsen")
	for _, kind := range []struct {
		note, question string
		identifier     func(n int) string // differs for each n below 225
	}{
		{"Ticket %s: the %s.", "What is ticket %s about?", func(n int) string { return fmt.Sprint("OPS-", 4000+4*n) }},
		{"Error %s means that the %s.", "What does error %s mean?", func(n int) string { return fmt.Sprint("E", 1000+9*n) }},
		{"Order %s is late because the %s.", "Why is order %s late?", func(n int) string { return fmt.Sprint(7304000 + 7*n) }},
		{"Since commit %s the %s.", "What did commit %s break?", func(n int) string { return fmt.Sprintf("%05x%02x", rng.IntN(1<<20), n) }},
		{"%s reported that the %s.", "What did %s report?", func(n int) string { return first[n/15] + " " + last[n%15] }},
	} {
		var u user
		for i, n := range rng.Perm(len(first) * len(last))[:notes] {
			name := kind.identifier(n)
			trouble := pick("payment form,backup,report,start page,scanner,mail server") + " " +
				pick("hangs,shows old prices,fills the disk,fails at night,is slow")
			u.memories = append(u.memories, note{fmt.Sprintf(kind.note, name, trouble), "notes",
				time.Date(2026, 1, 1, 0, i, 0, 0, time.UTC), []string{name}})
			if i%2 == 0 {
				u.questions = append(u.questions, question{fmt.Sprintf(kind.question, name), []string{name}})
			}
		}
		users = append(users, u)
	}
	return users
}
