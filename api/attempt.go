package api

// Attempt is an attempt of an agent at a task.
type Attempt struct {
	Number    int            `json:"attempt"` // 1 for the first attempt
	AgentID   string         `json:"agent_id"`
	StartedAt Timestamp      `json:"started_at"`
	EndedAt   Timestamp      `json:"ended_at,omitempty"` // 0: it is running
	Outcome   AttemptOutcome `json:"outcome"`
	Error     *TaskError     `json:"error,omitempty"` // of a failed, delayed or parked attempt
}

// AttemptOutcome says how an attempt has ended.
type AttemptOutcome string

// The outcomes of attempts.
const (
	AttemptRunning       AttemptOutcome = "running"
	AttemptCompleted     AttemptOutcome = "completed"
	AttemptFailed        AttemptOutcome = "failed"
	AttemptCancelled     AttemptOutcome = "cancelled"
	AttemptReleased      AttemptOutcome = "released"       // the agent gave the task back
	AttemptHandedBack    AttemptOutcome = "handed_back"    // the agent said that the task is not for it
	AttemptReassigned    AttemptOutcome = "reassigned"     // a client took the task from the agent
	AttemptInputRequired AttemptOutcome = "input_required" // the agent asked a question
	AttemptWaiting       AttemptOutcome = "waiting"        // the task waits for its steps
	AttemptDelayed       AttemptOutcome = "delayed"        // the agent asked to be called later
	AttemptParked        AttemptOutcome = "parked"         // the task's steps do not fit the agent's code
)

// MaxAttemptsShown is how many attempts a Task lists. If there were more, the first ones are
// missing.
const MaxAttemptsShown = 20
