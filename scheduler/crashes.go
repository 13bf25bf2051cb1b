package scheduler

import "github.com/vectord/vectord/api"

// This file keeps a task that kills its agent from failing the tasks beside it.
//
// Nobody knows which of an agent's tasks has caused a crash, and most crashes have nothing to do
// with any. So one crash changes nothing. After the second in a row, or before its last attempt, a
// task is a suspect. An agent that holds a suspect gets no other suspect, and no task that has only
// one attempt left. So only the guilty task keeps crashing. The agent still gets other tasks,
// because a suspect may take hours.

// crashesTolerated is how many crashes in a row make no task a suspect, if it has attempts to
// spare.
const crashesTolerated = 1

// crashed reports whether an attempt has failed because its agent is gone.
func crashed(e *api.TaskError) bool {
	return e.Code == api.ErrorWorkerCrashed || e.Code == api.ErrorAgentDied || e.Code == api.ErrorLeaseExpired
}

// lastAttempt reports whether the attempt that runs, or else the next one, is the task's last.
func (t *task) lastAttempt() bool {
	if t.Status == api.TaskRunning {
		return t.Series >= t.limit()
	}
	return t.Series+1 >= t.limit()
}

func (t *task) suspect() bool {
	return t.Work != nil && (t.Work.Crashes > crashesTolerated || t.Work.Crashes > 0 && t.lastAttempt())
}

// endangers reports whether the agent holds a suspect with which a queued task must not share it.
func (a *agent) endangers(t *task) bool {
	s := a.suspect
	if s == nil {
		return false
	}
	if held := a.held[s.Seq] == s || s.chosenBy != nil && s.chosenBy.agent == a; !held || !s.suspect() {
		a.suspect = nil
		return false
	}
	return t.suspect() || t.lastAttempt()
}
