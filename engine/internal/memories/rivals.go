package memories

// Between two attempts of a write, another request may supersede a memory that the plan supersedes
// too. That request's memory is a rival. It is the later statement, so the repetition puts its own
// memories before it, and the history stays one chain:
//
//	before:  old ← rival         the plan:  old ← own ← last         after:  old ← own ← last ← rival
//
// A link counts only if both memories name each other. The repetition takes three steps, in an
// order that lets the next attempt continue after each:
//
//  1. Last names the rival as its successor. The next attempt still finds the rival through old.
//  2. The rival names last as its predecessor. For the next attempt, old has no successor.
//  3. Old names own as its successor.

// rivalry is a stored memory that both an item and another request supersede.
type rivalry struct {
	old   *storedMemory
	own   *memoryItem
	rival *storedMemory
}

// yieldToRivals puts the write's memories before their rivals. All decisions must have been carried
// out.
func (w *Write) yieldToRivals() {
	for _, r := range w.rivalries {
		item := w.lastOfChain(r.own)
		if item == nil {
			continue // two requests have corrected two memories of the chain, and both corrections stay
		}

		last := w.markable(item)
		last.markSuperseded(*r.rival.ID, r.rival.ValidFrom)
		last.overtaken = true

		r.rival.predecessor = last.ID
		r.old.markSuperseded(r.own.point.ID, r.own.memory.ValidFrom)
	}
}

// lastOfChain follows the successors of an item, and returns the item that has none. It returns nil
// if the chain leads to a memory of another request.
func (w *Write) lastOfChain(item *memoryItem) *memoryItem {
	for range w.items { // clients can create a cycle with the points API
		successor := item.memory.SupersededBy
		if marked := w.stored[item.point.ID]; marked != nil && marked.successor != nil {
			successor = marked.successor
		}
		if successor == nil {
			return item
		}

		if item = w.writtenItem(*successor); item == nil {
			return nil
		}
	}
	return nil
}
