package flags

import "sync"

// ownOutcomes holds the outcomes of tasks and searches that this node has counted, but not yet
// passed to the leader. If the node fails, the outcomes of up to a second are lost.
type ownOutcomes struct {
	mu     sync.Mutex
	byFlag map[string]map[outcomeKind]total
}

func (o *ownOutcomes) count(flag string, kind outcomeKind, value float64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byFlag == nil {
		o.byFlag = map[string]map[outcomeKind]total{}
	}
	if o.byFlag[flag] == nil {
		o.byFlag[flag] = map[outcomeKind]total{}
	}
	o.byFlag[flag][kind] = o.byFlag[flag][kind].plus(total{1, value, value * value})
}

// take returns the outcomes that were counted since the last call of take.
func (o *ownOutcomes) take() (due []measured) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for flag, totals := range o.byFlag {
		for kind, sum := range totals {
			due = append(due, measured{flag, kind.variant, kind.metric, sum})
		}
	}
	o.byFlag = nil
	return due
}
