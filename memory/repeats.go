package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// This file decides which messages of a request are new. DESIGN.md has a table of examples.
//
// Applications send a growing history, a window of it, or only its newest turn, and most messages
// have neither an id nor a time. So the id of a message is a hash of three things: its text, the
// text before it, and how often this pair has occurred so far. The first message of a request has
// no text before it. A message with its own time has a hash of its text and that time instead.
//
// When a turn is stored, its first message gets the id that it would have in the whole history: as
// if it came after the last stored message of the scope.
//
// A message is known, and is not stored again, by these rules. Later ones overrule earlier ones.
//
//  1. It is known if it matches a stored message, usually by its id. See matchesStored.
//  2. People also say things again. So it is new if it follows the scope's last stored message in
//     the request, or if the whole request is a new turn. See overlap and isSaidAgain.
//  3. It is known if it was deleted by its id, unless the request is a new turn. See staysDeleted.
//  4. Unknown messages right before a known one may have been deleted without a trace. The stored
//     order tells. See resolveGap.
//  5. A reply to a new prompt that has its own time is new too. See renewReplies.
//  6. A message is known by the id that its application has given it, and a prompt that is repeated
//     to regenerate its reply. See edits.go.
//
// Where a doubt remains, a message is rather stored twice than lost.

const (
	turnMessages = 2 // a request with so few messages is always a turn
	tailMessages = 8 // how many of the last stored messages are compared by their texts

	// A turn that is repeated after retryWithin is no retry. It was said again, like a daily "I took
	// my pill".
	retryWithin = api.Datetime(time.Hour / time.Microsecond)
	// A prompt that came without a time may get one from its framework within stampedWithin.
	stampedWithin = api.Datetime(time.Minute / time.Microsecond)
	// The times of a request's messages are a microsecond apart, which keeps their order. So stored
	// messages may be up to orderWithin ahead of a request with the same time.
	orderWithin = api.Datetime(time.Second / time.Microsecond)
)

// request is a conversation with the stored messages that it may repeat. Its Created is the time of
// the request, while the Created of a message is its own time, or 0.
type request struct {
	*api.Conversation
	collection string
	owner      api.MemoryScope // see ownerOf
	isTurn     bool            // see the function isTurn

	// One element for each message:
	ids     []api.PointID
	times   []api.Datetime // its own time, or that of its prompt if it is a reply; 0: neither
	stored  []*api.Memory  // the stored message with its id, or nil; see lookUp
	deleted []bool         // it is not stored, and has a tombstone
	keys    []*api.PointID // see messageKeys
	sameAs  []*api.Memory  // the stored message with its key and its text, or nil
	edits   []*api.Memory  // the stored message that it corrects, or nil

	tail       []api.Memory                 // the last stored messages of the scope, the newest first
	tombstones map[api.PointID]bool         // the ids of deleted messages
	versions   map[api.PointID][]api.Memory // by their keys, the newest first; see matchKeys
}

// origin is the metadata of a stored message.
type origin struct {
	Item string `json:"item,omitempty"` // see api.Message
	// After is the digest of the message before it in its request. It is empty if the message was
	// the first of its request.
	After string `json:"after,omitempty"`
	link
	Key *api.PointID `json:"message_key,omitempty"` // see messageKeys
	// Deleted has the tombstones of other messages; see leaveTombstones.
	Deleted []api.PointID `json:"deleted,omitempty"`
}

func originOf(m *api.Memory) (o origin) {
	_ = json.Unmarshal(m.Metadata, &o) // a client may have stored the message with other metadata
	return o
}

// beganRequest reports whether a stored message was the first of its request.
func beganRequest(m api.Memory) bool { return originOf(&m).After == "" }

// newMessages returns the messages of a conversation that are not stored yet.
func (m *Manager) newMessages(ctx context.Context, collection string, c *api.Conversation, owner api.MemoryScope,
	author string) ([]api.Memory, error) {
	r, err := m.readRequest(ctx, collection, c, owner)
	if err != nil {
		return nil, err
	}

	known, err := m.knownMessages(ctx, r)
	if err != nil {
		return nil, err
	}
	return m.memoriesOfNew(ctx, r, known, author)
}

// knownMessages applies the rules, and reports for each message whether it is known.
func (m *Manager) knownMessages(ctx context.Context, r *request) ([]bool, error) {
	o := r.overlap()

	known := make([]bool, len(r.Messages))
	for i := range known {
		known[i] = r.matchesStored(i, o)
		if r.isSaidAgain(i, o) {
			known[i] = false
		}
		if r.staysDeleted(i, o) {
			known[i] = true
		}
	}

	for i := 1; i < o.newFrom; i++ {
		knownOnlyByNext := r.stored[i] == nil && !r.deleted[i] && r.precedesStored(i)
		if known[i-1] || !knownOnlyByNext {
			continue
		}
		if err := m.resolveGap(ctx, r, known, i); err != nil {
			return nil, err
		}
	}

	r.renewReplies(known)

	known[0] = known[0] || r.isRegenerated()
	return known, m.matchKeys(ctx, r, known)
}

// Rule 1: messages that match stored ones.

// matchesStored reports whether message i seems to have been stored before.
func (r *request) matchesStored(i int, o overlap) bool {
	isLastStored := i == o.lastStored && !r.hasOwnTime(i)
	return r.stored[i] != nil || isLastStored || r.precedesStored(i) || r.wasSentAlone(i)
}

// precedesStored reports whether the next message was stored after the text of message i. That
// identifies the first message of a window, whose id is another one than in the whole history. It
// also identifies a message that was deleted.
func (r *request) precedesStored(i int) bool {
	if i+1 == len(r.Messages) || r.stored[i+1] == nil {
		return false
	}
	message := &r.Messages[i]
	next := r.stored[i+1]

	// An id that comes from a time says nothing about the text before it, but the metadata do.
	if r.hasOwnTime(i+1) && *next.ID == r.ids[i+1] {
		return originOf(next).After == digestOf(r.Scope, message)
	}

	// The id of the next message contains this text. An own time must fit too.
	if !r.hasOwnTime(i) {
		return true
	}
	if next.Created < message.Created {
		return false
	}
	if r.Messages[i+1].Role == api.RoleAssistant { // a reply was stored with the time of its prompt
		return next.Created <= message.Created+orderWithin
	}
	return true
}

// wasSentAlone reports whether message i of a history has recently begun a request of its own, as a
// prompt does that is sent before its reply. Its id does not tell that if another conversation of
// the scope came in between.
func (r *request) wasSentAlone(i int) bool {
	if r.isTurn {
		return false
	}

	for _, m := range r.tail {
		isRecent := r.Created-m.Created <= retryWithin
		if !isRecent || !r.sameText(i, &m) || !beganRequest(m) || r.containsStored(*m.ID) {
			continue
		}
		if !r.hasOwnTime(i) || r.wasStampedSince(i, m) {
			return true
		}
	}
	return false
}

// containsStored reports whether a message of the request has found the stored one with this id.
func (r *request) containsStored(id api.PointID) bool {
	return slices.ContainsFunc(r.stored, func(m *api.Memory) bool { return m != nil && *m.ID == id })
}

// wasStampedSince reports whether message i may be a stored message that has got its time from a
// framework afterwards. If the stored one had its own time too, they are two messages.
func (r *request) wasStampedSince(i int, m api.Memory) bool {
	_, idsWithTime := messageIDs(r.collection, r.Scope, asMessages([]api.Memory{m}))
	hadOwnTime := *m.ID == idsWithTime[0]
	return !hadOwnTime && r.Messages[i].Created <= m.Created+stampedWithin
}

// Rule 2: messages that are said again.

// overlap says where a request continues the stored messages.
type overlap struct {
	// lastStored is the position of the scope's last stored message in the request; -1: it has none.
	lastStored int
	// newFrom is the position from which messages are new even if they match stored ones.
	newFrom int
	// isNewTurn says that the request is a turn that repeats nothing. newFrom is 0 then.
	isNewTurn bool
}

func (r *request) overlap() overlap {
	none := overlap{lastStored: -1, newFrom: len(r.Messages)}
	if len(r.tail) == 0 {
		return none
	}

	last := r.findLastStored()
	if r.isTurn && r.isNewTurn(last) {
		return overlap{lastStored: -1, newFrom: 0, isNewTurn: true}
	}
	if last < 0 {
		return none
	}

	// As far as the request is a stored history from its beginning, nothing in it is said again. It
	// only has the last message because another conversation of the scope has that too.
	firstUnstored := slices.Index(r.stored, nil)
	if firstUnstored < 0 {
		firstUnstored = len(r.Messages)
	}
	return overlap{lastStored: last, newFrom: max(last+1, firstUnstored)}
}

// isSaidAgain reports whether message i is new even if it matches a stored message.
func (r *request) isSaidAgain(i int, o overlap) bool {
	timeIdentifiesIt := r.hasOwnTime(i) || r.isStoredWithItsTime(i)
	return i >= o.newFrom && !timeIdentifiesIt && !r.isStoredByLaterRequest(i)
}

// isStoredWithItsTime reports whether message i has a time, and the stored message with its id is
// not older. An older one is another message with the same text.
func (r *request) isStoredWithItsTime(i int) bool {
	return r.times[i] != 0 && r.stored[i] != nil && r.stored[i].Created >= r.times[i]
}

// isStoredByLaterRequest reports whether the request arrives late: a later request has already
// stored message i.
func (r *request) isStoredByLaterRequest(i int) bool {
	m := r.stored[i]
	if m == nil && r.precedesStored(i) {
		m = r.stored[i+1]
	}
	if m == nil || m.Created < r.Created+orderWithin {
		return false
	}
	return !r.isTurn || m.Created-r.Created <= retryWithin
}

// findLastStored returns the position at which the request agrees best with the end of the stored
// messages, or -1. If several positions are equally good, it returns the last.
func (r *request) findLastStored() int {
	position := -1
	var best agreement
	for i := range r.Messages {
		a := r.agreementAt(i)

		// One equal text may be chance, unless the request begins with it or the ids are equal too.
		convinces := a.texts >= turnMessages || a.texts == i+1 || a.sameID
		if convinces && !best.betterThan(a) {
			position = i
			best = a
		}
	}
	return position
}

// agreement says how well a message of the request fits as the last stored one.
type agreement struct {
	texts    int  // how many texts in a row are equal, going back from this one
	complete bool // they are equal up to the beginning of the request, or of the tail
	sameID   bool // the message has the id of the last stored one
}

func (r *request) agreementAt(i int) agreement {
	pairs := min(i+1, len(r.tail))
	texts := 0
	for texts < pairs && r.sameText(i-texts, &r.tail[texts]) {
		texts++
	}
	return agreement{texts: texts, complete: texts == pairs, sameID: r.ids[i] == *r.tail[0].ID}
}

func (a agreement) betterThan(b agreement) bool {
	if a.texts != b.texts {
		return a.texts > b.texts
	}
	if a.complete != b.complete {
		return a.complete
	}
	return a.sameID && !b.sameID
}

// isNewTurn reports whether a turn repeats nothing. last is the result of findLastStored.
func (r *request) isNewTurn(last int) bool {
	n := len(r.Messages)
	sent := cmp.Or(r.times[n-1], r.Created)
	tooLateForRetry := sent-r.tail[0].Created > retryWithin
	isShort := n <= tailMessages // a longer one is an agent's run, which is sent again as it grows

	switch {
	case last < 0:
		// The turn does not contain the last stored message, so it is new. The exception is a scope
		// that gets histories. There it may be the beginning of one, which arrives late.
		mayBeBeginning := r.getsHistories() && (r.stored[n-1] != nil || !isShort)
		return tooLateForRetry || !mayBeBeginning

	case last < n-1:
		// The turn continues the last stored message. With more than two messages, it is an agent's
		// run, which may pause for any time.
		return tooLateForRetry && n <= turnMessages

	default:
		// The turn ends with the last stored message, so it looks like a retry.
		return (tooLateForRetry && isShort) || r.endsWithAnotherItem()
	}
}

// endsWithAnotherItem reports whether a framework tells the last message of the request from the
// last stored one, for example by its own id. In a longer request, both must have such an item.
func (r *request) endsWithAnotherItem() bool {
	stored := originOf(&r.tail[0]).Item
	sent := r.Messages[len(r.Messages)-1].Item
	if stored == sent {
		return false
	}
	return len(r.Messages) == 1 || (stored != "" && sent != "")
}

// getsHistories reports whether the scope's last turn was sent together with earlier messages.
func (r *request) getsHistories() bool {
	// Both count back from the last stored message.
	lastBeginning := slices.IndexFunc(r.tail, beganRequest)
	lastPrompt := slices.IndexFunc(r.tail, func(m api.Memory) bool { return m.Role == api.RoleUser })
	if lastBeginning < 0 {
		return true
	}

	beganBeforeLastTurn := lastBeginning >= turnMessages && lastBeginning > lastPrompt

	// If the whole tail is one history, a shorter request may be its beginning.
	isOneLongerHistory := lastBeginning == len(r.tail)-1 && len(r.Messages) < len(r.tail)
	return beganBeforeLastTurn || isOneLongerHistory
}

// isTurn reports whether there are two messages at most, or one prompt and its replies.
func isTurn(messages []api.Message) bool {
	if len(messages) <= turnMessages {
		return true
	}
	return !slices.ContainsFunc(messages[1:], func(m api.Message) bool { return m.Role == api.RoleUser })
}

// Rule 3: messages that were deleted by their ids.

// staysDeleted reports whether message i has been deleted, and must not come back.
func (r *request) staysDeleted(i int, o overlap) bool {
	// The first message of a window is known by the next one, even if that has been deleted.
	precedesDeleted := i == 0 && !r.hasOwnTime(0) && len(r.Messages) > 1 && r.deleted[1]
	if !r.deleted[i] && !precedesDeleted {
		return false
	}

	// In a new turn it is said again, unless its time shows that it is the deleted one.
	if o.isNewTurn {
		return r.times[i] != 0 && r.tombstones[r.ids[i]]
	}
	return true
}

// Rule 4: gaps.

// resolveGap decides about a gap: the unknown messages right before message end, which is itself
// known only because the next one was stored after its text. The gap may be new, or it may have
// been deleted by a filter, which leaves no tombstones. The messages that are now stored before
// that next one tell which.
func (m *Manager) resolveGap(ctx context.Context, r *request, known []bool, end int) error {
	start := end - 1
	for start > 0 && !known[start-1] {
		start--
	}

	before, err := lastMessages(ctx, m, r.collection, r.Scope, r.stored[end+1].Created, tailMessages)
	if err != nil {
		return err
	}
	endAt := slices.IndexFunc(before, func(m api.Memory) bool { return r.sameText(end, &m) })

	// The gap was deleted if the stored messages skip it, together with message end.
	wasDeleted := endAt < 0
	if start > 0 {
		wasDeleted = len(before) > 0 && r.sameText(start-1, &before[0])
	}
	if wasDeleted {
		for i := start; i < end; i++ {
			known[i] = true
		}
		return nil
	}

	// The gap is new. If the text of message end was stored after something else, it is from another
	// conversation with the same words, and is new here too. But chance explains only one equal turn.
	// If more is equal, the gap is a summary that has replaced the beginning of the history.
	followedOtherText := endAt >= 0 && !beganRequest(before[endAt])
	moreIsEqual := end+2 < len(r.Messages) && r.stored[end+2] != nil
	if followedOtherText && !moreIsEqual {
		known[end] = false
	}
	return nil
}

// Rule 5: replies.

// renewReplies marks the replies to new prompts as new, if these prompts have their own times. The
// id of such a reply comes from the texts alone, so it may match the reply to an earlier prompt.
func (r *request) renewReplies(known []bool) {
	for i := 1; i < len(known); i++ {
		hasTimeOfPrompt := !r.hasOwnTime(i) && r.times[i] != 0
		if hasTimeOfPrompt && !known[i-1] && !r.isStoredWithItsTime(i) {
			known[i] = false
		}
	}
}

func (r *request) hasOwnTime(i int) bool { return r.Messages[i].Created != 0 }

// sameText reports whether message i has the role, the speaker and the text of a stored message.
func (r *request) sameText(i int, m *api.Memory) bool {
	return textOf(&r.Messages[i]) == textOf(asMessage(m))
}

// The rest of the file reads what the rules need, and turns the new messages into memories.

// readRequest looks up the messages of a conversation, and the last messages of its scope.
func (m *Manager) readRequest(ctx context.Context, collection string, c *api.Conversation, owner api.MemoryScope) (*request, error) {
	idsWithoutTime, ids := messageIDs(collection, c.Scope, c.Messages)
	found, err := m.lookUp(ctx, collection, slices.Concat(idsWithoutTime, ids))
	if err != nil {
		return nil, err
	}

	tail, err := lastMessages(ctx, m, collection, c.Scope, c.Created+orderWithin, tailMessages)
	if err != nil {
		return nil, err
	}

	r := &request{
		Conversation: c,
		collection:   collection,
		isTurn:       isTurn(c.Messages),
		ids:          ids,
		times:        ownTimes(c.Messages),
		stored:       make([]*api.Memory, len(ids)),
		deleted:      make([]bool, len(ids)),
		owner:        owner,
		keys:         messageKeys(c, owner),
		sameAs:       make([]*api.Memory, len(ids)),
		edits:        make([]*api.Memory, len(ids)),
		tombstones:   tombstonesIn(found, tail),
	}
	r.tail = r.knownVersions(tail)

	for i, message := range c.Messages {
		r.stored[i] = found[ids[i]]
		if r.stored[i] == nil { // it may have been stored before it got its time
			r.stored[i] = ifStampedAt(found[idsWithoutTime[i]], message.Created)
		}
		r.deleted[i] = r.stored[i] == nil && r.hasTombstone(i, idsWithoutTime[i])
	}
	return r, nil
}

// knownVersions returns stored messages without the versions that the application does not have.
// It has the texts of the request, and its own last edits. A correction by others would make a
// retry look like a new turn, which would store the wrong text again.
func (r *request) knownVersions(stored []api.Memory) []api.Memory {
	edited := map[api.PointID]bool{}
	for i := range stored {
		if r.isEdit(&stored[i]) {
			edited[*stored[i].Supersedes] = true
		}
	}

	return slices.DeleteFunc(stored, func(m api.Memory) bool {
		isCorrection := m.Supersedes != nil && !r.isEdit(&m)
		isSent := func(sent api.Message) bool { return textOf(&sent) == textOf(asMessage(&m)) }
		return (isCorrection || edited[*m.ID]) && !slices.ContainsFunc(r.Messages, isSent)
	})
}

// ifStampedAt returns a stored message if it is about as old as a time, and otherwise nil.
func ifStampedAt(m *api.Memory, at api.Datetime) *api.Memory {
	if m == nil || m.Created < at-stampedWithin || m.Created > at+stampedWithin {
		return nil
	}
	return m
}

// tombstonesIn returns the ids of the deleted messages that stored ones have in their metadata.
func tombstonesIn(found map[api.PointID]*api.Memory, tail []api.Memory) map[api.PointID]bool {
	holders := slices.Collect(maps.Values(found))
	for i := range tail {
		holders = append(holders, &tail[i])
	}

	tombstones := map[api.PointID]bool{}
	for _, holder := range holders {
		for _, id := range originOf(holder).Deleted {
			tombstones[id] = true
		}
	}
	return tombstones
}

// hasTombstone reports whether one of the two ids of message i belongs to a deleted message.
func (r *request) hasTombstone(i int, idWithoutTime api.PointID) bool {
	if r.tombstones[r.ids[i]] {
		return true
	}

	// Each deleted message also has a tombstone as the first of a window, which only its text
	// identifies. That one does not apply to a message whose time is after all stored ones.
	isLater := i == 0 && len(r.tail) > 0 && r.Messages[0].Created > r.tail[0].Created+stampedWithin
	return r.tombstones[idWithoutTime] && !isLater
}

// lookUp returns the times, the metadata and the successors of the stored messages with these ids.
// It sorts ids.
func (m *Manager) lookUp(ctx context.Context, collection string, ids []api.PointID) (map[api.PointID]*api.Memory, error) {
	slices.SortFunc(ids, api.PointID.Compare)
	selection := api.Selection{Payload: true, Include: []string{"created_at", "metadata", "superseded_by"}}
	messages, err := m.retrieve(ctx, collection, slices.Compact(ids), selection)
	if err != nil {
		return nil, err
	}

	found := map[api.PointID]*api.Memory{}
	for i := range messages {
		found[*messages[i].ID] = &messages[i]
	}
	return found, nil
}

// memoriesOfNew returns the memories for the messages that are not known.
func (m *Manager) memoriesOfNew(ctx context.Context, r *request, known []bool, author string) (memories []api.Memory, err error) {
	times := r.storedTimes()
	taken := maps.Clone(r.tombstones)
	for _, id := range r.ids {
		taken[id] = true
	}

	for i, message := range r.Messages {
		if known[i] {
			continue
		}

		id := r.ids[i]
		if old := r.edits[i]; old != nil && message.ID != "" {
			id = r.editID(old.ID, &message)
		} else if r.needsAnotherID(i) {
			if id, err = m.nextID(ctx, r, i, taken); err != nil {
				return nil, err
			}
			taken[id] = true
		}

		memory := api.Memory{ID: &id, Kind: api.MemoryMessage, Text: message.Content, Scope: r.Scope, TTL: r.TTL,
			Role: message.Role, Speaker: message.Name, Author: author, Created: times[i], Metadata: r.metadata(i, r.linkOf(i, known, memories))}
		if r.edits[i] != nil {
			r.supersede(&memory, i, known)
		}
		memories = append(memories, memory)
	}
	return memories, nil
}

// needsAnotherID reports whether new message i has another id in the whole history than in the
// request.
func (r *request) needsAnotherID(i int) bool {
	continuesStored := i == 0 && r.isTurn && len(r.tail) > 0
	saidBefore := r.stored[i] != nil
	wasDeleted := r.deleted[i] && r.Messages[i].ID != "" && len(r.tail) > 0 // old answers still name that id
	return !r.hasOwnTime(i) && (continuesStored || saidBefore || wasDeleted)
}

// metadata returns the origin of message i as JSON, or nil if it is empty.
func (r *request) metadata(i int, l link) json.RawMessage {
	o := origin{Item: r.Messages[i].Item, Key: r.keys[i], link: l}
	if i > 0 {
		o.After = digestOf(r.Scope, &r.Messages[i-1])
	}
	if o.Item == "" && o.After == "" && o.Key == nil && l == (link{}) {
		return nil
	}

	object, _ := json.Marshal(o) // strings and ids have a JSON form
	return object
}
