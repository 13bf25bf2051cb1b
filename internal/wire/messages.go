// Package wire encodes the frames of the TCP protocol and their MessagePack bodies.
//
// The fields of messages have the same names as in the JSON API. A decoder checks each length
// before it allocates memory. Decoding does not copy Raw fields: they are slices of the frame, and
// only valid as long as the frame.
package wire

//go:generate go tool -modfile=../../tools/go.mod msgp -file messages.go -o messages_gen.go -io=false -tests=false

//msgp:limit arrays:10000 maps:64
//msgp:ignore Raw Nested Floats Vectors TaskID LeaseID Time PointID

// Hello is the first message of a client.
type Hello struct {
	APIKey string `msg:"api_key,omitempty"`
	Client string `msg:"client,omitempty"` // name and version of the client, for the server's log
	Team   string `msg:"team,omitempty"`   // team that the connection is for; empty: the whole cluster's tasks
	// Agents have leased tasks over the client's previous connection. Their leases do not end with it.
	Agents []string `msg:"agents,omitempty"`
}

// Welcome is the response to a Hello.
type Welcome struct {
	Server        string `msg:"server"`
	Credits       int    `msg:"credits"` // maximum number of frames without a response
	MaxFrameBytes int    `msg:"max_frame_bytes"`
	MaxBatch      int    `msg:"max_batch"` // maximum number of tasks or calls in one frame
}

// Error says why a request, or one item of it, was refused. Status is the status that the HTTP API
// returns for it.
type Error struct {
	Status       int    `msg:"status"`
	Code         string `msg:"code"`
	Text         string `msg:"error"`
	Effect       string `msg:"effect,omitempty"` // api.Effect.String
	RetryAfterMS int64  `msg:"retry_after_ms,omitempty"`
	HTTPPort     int    `msg:"http_port,omitempty"` // with api.CodeBinaryOff: where the HTTP API is
}

// NewTask is a task to submit.
type NewTask struct {
	Payload             Raw      `msg:"payload,omitzero"`
	Type                string   `msg:"type,omitempty"`
	Vector              Floats   `msg:"vector,omitzero"`
	Text                string   `msg:"text,omitempty"`
	Tags                []string `msg:"tags,omitempty,limit=32"`
	AgentID             string   `msg:"agent_id,omitempty"`
	Priority            *int     `msg:"priority,omitempty"`
	FairnessKey         string   `msg:"fairness_key,omitempty"`
	FairnessWeight      float64  `msg:"fairness_weight,omitempty"`
	RunAt               Time     `msg:"run_at,omitzero"`
	DelayMS             int64    `msg:"delay_ms,omitempty"`
	Deadline            Time     `msg:"deadline,omitzero"`
	TimeoutSeconds      int      `msg:"timeout_seconds,omitempty"`
	MaxAttempts         int      `msg:"max_attempts,omitempty"`
	IdempotencyKey      string   `msg:"idempotency_key,omitempty"`
	DependsOn           []TaskID `msg:"depends_on,omitempty,limit=1000"`
	OnDependencyFailure string   `msg:"on_dependency_failure,omitempty"`
	StateRefs           []string `msg:"state_refs,omitempty,limit=1000"`
	Metadata            Raw      `msg:"metadata,omitzero"`
	TraceParent         string   `msg:"traceparent,omitempty"`
}

// Submit submits tasks to one queue.
type Submit struct {
	Queue string    `msg:"queue"`
	Tasks []NewTask `msg:"tasks,limit=1000"`
}

// Submitted is the result of submitting one task. If Code is not "ok", the task was refused: Error
// is the reason, and HTTPStatus the status that the HTTP API returns for it.
type Submitted struct {
	Code         string `msg:"code"`
	TaskID       TaskID `msg:"task_id,omitzero"`
	Status       string `msg:"status,omitempty"`
	Admission    string `msg:"admission,omitempty"`
	RetryAfterMS int64  `msg:"retry_after_ms,omitempty"`
	Deduplicated bool   `msg:"deduplicated,omitempty"`
	Position     int    `msg:"position,omitempty"`
	Durable      bool   `msg:"durable,omitempty"`
	Truncated    bool   `msg:"truncated,omitempty"`
	Error        string `msg:"error,omitempty"`
	Effect       string `msg:"effect,omitempty"`
	HTTPStatus   int    `msg:"http_status,omitempty"`
}

// SubmittedBatch is the response to a Submit, with one result for each task, in the same order.
type SubmittedBatch struct {
	Results []Submitted `msg:"results,limit=1000"`
}

// Lease asks for tasks on behalf of an agent.
type Lease struct {
	Queue        string `msg:"queue,omitempty"`
	AgentID      string `msg:"agent_id"`
	MaxTasks     int    `msg:"max_tasks,omitempty"`
	WaitMS       int64  `msg:"wait_ms,omitempty"`
	LeaseSeconds int    `msg:"lease_seconds,omitempty"`
	Confirm      bool   `msg:"confirm,omitempty"` // see api.LeaseRequest
}

// TaskError says why an attempt failed.
type TaskError struct {
	Code    string `msg:"code,omitempty"`
	Message string `msg:"message,omitempty"`
}

// Leased is a leased task as its agent gets it.
type Leased struct {
	TaskID         TaskID     `msg:"task_id"`
	Queue          string     `msg:"queue"`
	LeaseID        LeaseID    `msg:"lease_id"`
	LeaseExpiresAt Time       `msg:"lease_expires_at,omitzero"`
	Attempt        int        `msg:"attempt"`
	Payload        Raw        `msg:"payload,omitzero"`
	Text           string     `msg:"text,omitempty"`
	Type           string     `msg:"type,omitempty"`
	Tags           []string   `msg:"tags,omitempty,limit=32"`
	Priority       *int       `msg:"priority,omitempty"`
	FairnessKey    string     `msg:"fairness_key,omitempty"`
	CreatedAt      Time       `msg:"created_at,omitzero"`
	Deadline       Time       `msg:"deadline,omitzero"`
	TimeoutSeconds int        `msg:"timeout_seconds,omitempty"`
	MaxAttempts    int        `msg:"max_attempts,omitempty"`
	StateRefs      []string   `msg:"state_refs,omitempty,limit=1000"`
	Metadata       Raw        `msg:"metadata,omitzero"`
	TraceParent    string     `msg:"traceparent,omitempty"`
	InputRequest   Raw        `msg:"input_request,omitzero"`
	InputResponse  Raw        `msg:"input_response,omitzero"`
	Error          *TaskError `msg:"error,omitempty"` // why the previous attempt failed
	Parents        []Parent   `msg:"parents,omitempty,limit=1000"`
}

// Parent is the outcome of a task on which a leased one depends.
type Parent struct {
	TaskID        TaskID     `msg:"task_id"`
	Type          string     `msg:"type,omitempty"`
	Status        string     `msg:"status"`
	Result        Raw        `msg:"result,omitzero"`
	ResultOmitted bool       `msg:"result_omitted,omitempty"`
	Error         *TaskError `msg:"error,omitempty"`
}

// LeasedBatch is the response to a Lease.
type LeasedBatch struct {
	Tasks []Leased `msg:"tasks,limit=1000"`
}

// Call is a call of the agent that holds a task. The field Call is one of "complete", "fail",
// "release", "heartbeat" and "request_input".
type Call struct {
	Call          string     `msg:"call"`
	TaskID        TaskID     `msg:"task_id"`
	LeaseID       LeaseID    `msg:"lease_id"`
	Result        Raw        `msg:"result,omitzero"`
	Points        Nested     `msg:"points,omitzero"` // map from collection to an array of Point
	Tasks         Nested     `msg:"tasks,omitzero"`
	Error         *TaskError `msg:"error,omitempty"`
	Retryable     *bool      `msg:"retryable,omitempty"` // nil: true
	RetryAfterMS  int64      `msg:"retry_after_ms,omitempty"`
	NotForMe      bool       `msg:"not_for_me,omitempty"`
	ExtendSeconds int        `msg:"extend_seconds,omitempty"`
	Progress      Raw        `msg:"progress,omitzero"`
	Request       Raw        `msg:"request,omitzero"`
}

// CallBatch has calls about leased tasks.
type CallBatch struct {
	Calls []Call `msg:"calls,limit=1000"`
}

// Outcome is the result of one Call. If Code is not "ok", the call was refused: Error is the
// reason, and HTTPStatus the status that the HTTP API returns for it.
type Outcome struct {
	Code            string   `msg:"code"`
	Status          string   `msg:"status,omitempty"`
	LeaseExpiresAt  Time     `msg:"lease_expires_at,omitzero"`
	CancelRequested bool     `msg:"cancel_requested,omitempty"`
	Tasks           []TaskID `msg:"tasks,omitempty"`
	PointsPending   bool     `msg:"points_pending,omitempty"`
	Repeated        bool     `msg:"repeated,omitempty"`
	RetryAfterMS    int64    `msg:"retry_after_ms,omitempty"`
	Error           string   `msg:"error,omitempty"`
	Effect          string   `msg:"effect,omitempty"`
	HTTPStatus      int      `msg:"http_status,omitempty"`
}

// OutcomeBatch is the response to a CallBatch, with one outcome for each call, in the same order.
type OutcomeBatch struct {
	Results []Outcome `msg:"results,limit=1000"`
}

// Point is a point to store.
type Point struct {
	ID        PointID `msg:"id"`
	Vector    Vectors `msg:"vector,omitzero"`
	Payload   Raw     `msg:"payload,omitzero"`
	ExpiresAt Time    `msg:"expires_at,omitzero"`
}

// UpsertType is the media type of an Upsert that is sent over HTTP. The collection and the
// idempotency key are then in the request's path and headers.
const UpsertType = "application/vnd.vectord.upsert"

// Upsert writes points.
type Upsert struct {
	Collection     string  `msg:"collection,omitempty"`
	IdempotencyKey string  `msg:"idempotency_key,omitempty"`
	Points         []Point `msg:"points"`
}

// Upserted is the response to an Upsert.
type Upserted struct {
	OperationID uint64 `msg:"operation_id"`
}

// Search asks for the points nearest to a vector.
type Search struct {
	Collection     string   `msg:"collection"`
	Vector         Vectors  `msg:"vector"` // exactly one, without a name
	Using          string   `msg:"using,omitempty"`
	Filter         Raw      `msg:"filter,omitzero"` // JSON
	Limit          int      `msg:"limit"`
	Offset         int      `msg:"offset,omitempty"`
	ScoreThreshold *float32 `msg:"score_threshold,omitempty"`
	HNSWEf         int      `msg:"hnsw_ef,omitempty"`
	Exact          bool     `msg:"exact,omitempty"`
	WithPayload    bool     `msg:"with_payload,omitempty"`
	WithVector     bool     `msg:"with_vector,omitempty"`
}

// Hit is a point that a search found.
type Hit struct {
	ID        PointID `msg:"id"`
	Version   uint64  `msg:"version"`
	Score     float32 `msg:"score"`
	Vector    Vectors `msg:"vector,omitzero"`
	Payload   Raw     `msg:"payload,omitzero"`
	ExpiresAt Time    `msg:"expires_at,omitzero"`
}

// Hits is the response to a Search, with the best hit first.
type Hits struct {
	Points []Hit `msg:"points"`
}
