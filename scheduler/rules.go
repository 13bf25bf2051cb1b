package scheduler

import (
	"cmp"
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// All replicas must do the same with the same command, even while a cluster is being upgraded. So a
// new version of the program applies commands by the old rules at first. When all nodes know the
// new rules, the leader proposes CommandSetRules, and every replica follows the new rules from that
// log entry on.
//
// A new store has rules 0, which stand for none. Its first leader sets rules before it proposes any
// command about tasks.
const (
	// oldestRules are the first rules that this program can follow. It refuses older data.
	oldestRules = 4

	// From repeatRules on, a task has a limit on its releases and on its questions, and an answer can
	// name the attempt that has asked.
	repeatRules = 5

	// From boundRules on, the bytes that a command reads and writes are limited (see bounds.go), and
	// keys of states can have their full length.
	boundRules = 5

	// From learnRules on, an agent can hand a task back, and there are CommandReassign and
	// CommandForgetExamples. Queues learn examples, and know Routing.SpillOver.
	learnRules = 6

	// From workRules on, tasks have steps, output and children, and can wait or be delayed. Agents
	// list their functions, and crashes are counted.
	workRules = 7

	// From confinedRules on, cancels and redrives stay within the caller's queues, and a deleted task
	// takes the copies of its data along. Steps know their children's queues, and agents the time of
	// their registration.
	confinedRules = 8

	// newestRules are the rules that a leader sets once all nodes know them.
	newestRules = 8
)

// within returns the queues to which a command is confined. Older programs know no such limit.
func (x *tx) within(only commands.Queues) commands.Queues {
	if x.s.rules < confinedRules {
		return nil
	}
	return only
}

// follows returns an error unless all replicas follow the given rules.
func (s *Scheduler) follows(ctx context.Context, rules uint64) error {
	if err := s.elected(ctx); err != nil {
		return err
	}
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.rules < rules {
		return api.Refuse(api.KindUnsupported, api.CodeUpgrade,
			"this needs rules %d for tasks and rules %d are active: upgrade all nodes first, then the active rules change by themselves",
			rules, s.state.rules)
	}
	return nil
}

func (x *tx) setRules(c commands.SetRules) (value any, refusal, err error) {
	if c.Version <= x.s.rules {
		return nil, nil, nil
	}
	if err := cmp.Or(x.s.checkRules(), knowRules(c.Version)); err != nil {
		return nil, nil, err
	}
	x.s.rules = c.Version
	saveCounter(x.batch, counterRules, c.Version)
	return nil, nil, nil
}

// checkRules returns an error if this program cannot follow the active rules. Only data from before
// oldestRules have queues but no rules.
func (s *state) checkRules() error {
	if s.rules == 0 && len(s.queues) == 0 {
		return nil
	}
	return knowRules(s.rules)
}

func knowRules(rules uint64) error {
	switch {
	case rules < oldestRules:
		return fmt.Errorf("rules %d for tasks, and this program knows them from %d on: "+
			"the data are too old, so export them with the vectord that wrote them", rules, oldestRules)
	case rules > newestRules:
		return fmt.Errorf("rules %d for tasks, and this program knows them up to %d: start a newer vectord", rules, newestRules)
	}
	return nil
}
