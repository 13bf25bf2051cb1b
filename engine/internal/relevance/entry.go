package relevance

import (
	"bytes"
	"slices"
	"unsafe"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/text"
)

// Point is the point in a slot, as an Index reads it. The zero value stands for an empty slot.
type Point struct {
	ID      api.PointID
	Payload []byte
	// Tenant is the path of the collection's tenant field, or nil.
	Tenant payload.Path
	// Stamp must differ between all states of the slot, and for another Tenant. It is not 0.
	Stamp uint64
}

// entry describes the point in a slot. A point that has no text has only a stamp.
type entry struct {
	stamp   uint64 // see Point
	hash    uint64 // of all that the words and the details were made of; 0: there is no text
	turn    Turn
	details *details // nil for most texts
}

// details are the parts of an entry that few texts have. They never change.
type details struct {
	long     *longText // nil for a short text
	mentions []mention
}

func (e *entry) long() *longText {
	if e.details == nil {
		return nil
	}
	return e.details.long
}

func (e *entry) mentions() []mention {
	if e.details == nil {
		return nil
	}
	return e.details.mentions
}

func (d *details) memoryBytes() int64 {
	if d == nil {
		return 0
	}

	bytes := int64(unsafe.Sizeof(*d)) + int64(unsafe.Sizeof(mention{}))*int64(cap(d.mentions))
	if d.long != nil {
		bytes += d.long.memoryBytes()
	}
	return bytes
}

// A field is one of the postings of an Index.
type field int

const (
	fieldText      field = iota // the words of a text; for a passage, also those of its headings; also those of fieldName
	fieldName                   // the words in the name of a passage's document, or of a speaker
	fieldStatement              // the one word of statementWord, for memories other than messages
	fields
)

// analysis is what an Index keeps of a point.
type analysis struct {
	entry
	words [fields][]Word // empty if the hash is that of the slot's old entry
}

// analyze reads the point in a slot. It skips the words if the old entry has the same hash, because
// most changes only count a use.
func analyze(slot uint32, p *Point, old *entry) (a analysis) {
	a.stamp = p.Stamp
	parsed, err := payload.Parse(p.Payload)
	if err != nil {
		return a
	}
	defer parsed.Close()

	root := parsed.Root
	_, hasText := root.Get("text").Text()
	_, hasKind := root.Get("kind").Text()
	if !hasText || !hasKind {
		return a
	}

	if position := positionOf(root); position > 0 {
		a.readPassage(root, position, old)
	} else {
		a.turn = turnOf(slot, p, root)
		a.readMemory(root, p.Payload, old)
	}
	return a
}

func isMessage(root payload.Value) bool {
	kind, _ := root.Get("kind").Text()
	return string(kind) == string(api.MemoryMessage)
}

// turnOf returns the turn of a memory.
func turnOf(slot uint32, p *Point, root payload.Value) (t Turn) {
	t.Created, _ = root.Get("created_at").Time()

	// Clients count their numbers up, and slots ascend as long as few points were deleted.
	t.Order = uint64(slot)
	if !p.ID.IsUUID() {
		t.Order = p.ID.Number()
	}

	if t.Message = isMessage(root); t.Message {
		role, _ := root.Get("role").Text()
		said, _ := root.Get("text").Text()
		t.Reply, t.Asks = string(role) == api.RoleAssistant, text.Asks(string(said))
	}

	session, _ := root.Get("scope", "session_id").Text()
	if len(session) == 0 && !t.Message {
		return t
	}

	user, _ := root.Get("scope", "user_id").Text()
	owner := xxh3.Hash(user)
	p.Tenant.Each(root, func(v payload.Value, _ bool) {
		if name, ok := v.Text(); ok {
			owner = xxh3.HashSeed(name, owner)
		}
	})
	t.Session = xxh3.HashSeed(session, owner) | 1
	return t
}

// readMemory sets the hash, the details and the words of a memory. Its turn must be set.
func (a *analysis) readMemory(root payload.Value, object []byte, old *entry) {
	content, _ := root.Get("text").Text()
	speaker, _ := root.Get("speaker").Text()
	model, embedded := root.Get(api.PassagesKey, "model").Text()
	kind, _ := root.Get("kind").Text()

	a.hash = uint64(a.turn.Created) // relative dates count from it
	for _, part := range [...][]byte{kind, model, speaker, content} {
		a.hash = xxh3.HashSeed(part, a.hash) | 1
	}
	if a.hash == old.hash {
		a.details = old.details
		return
	}

	s := string(content)
	d := details{long: newLongText(s, object, embedded), mentions: mentionsOf(s, a.turn.Created)}
	if d.long != nil || len(d.mentions) > 0 {
		a.details = new(d)
	}

	if d.long == nil {
		a.words[fieldText] = wordsOf(s)
	} else {
		a.words[fieldText] = d.long.words()
	}
	if !a.turn.Message {
		a.words[fieldStatement] = []Word{statementWord(content)}
	} else if len(speaker) > 0 {
		a.words[fieldName] = wordsOf(string(speaker))
		a.words[fieldText] = distinct(slices.Concat(a.words[fieldText], a.words[fieldName]))
	}
}

// statementWord returns a hash that is equal for texts for which api.SameText holds.
func statementWord(s []byte) Word { return Word(xxh3.Hash(bytes.TrimSpace(s))) }
