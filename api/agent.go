package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// AgentConfig is how an agent describes itself when it registers.
type AgentConfig struct {
	Queues []string `json:"queues"`
	// Vectors describe what the agent can do. The vector that is nearest to a task determines the
	// agent's similarity to the task.
	Vectors [][]float32 `json:"vectors,omitempty"`
	Texts   []string    `json:"texts,omitempty"` // the server's model turns them into further vectors
	// Functions limit the agent to the tasks that one of them can do; none: it takes any task.
	Functions []Function `json:"functions,omitempty"`
	// Version names the agent's code. A task with steps stays with agents of the same version.
	Version         string            `json:"version,omitempty"`
	Capabilities    []string          `json:"capabilities,omitempty"`
	Capacity        int               `json:"capacity,omitzero"` // tasks that it can hold at a time; 0: 1
	LeaseTTLSeconds int               `json:"lease_ttl_seconds"` // the agent is offline after so many seconds without a heartbeat; 0: 30
	Transport       string            `json:"transport"`         // pull (default), exec, mcp_stdio or mcp_http; no effect
	Labels          map[string]string `json:"labels,omitempty"`
}

// Check returns an error unless an agent may register with this configuration. The error names the
// field and the value.
func (c *AgentConfig) Check() error {
	if len(c.Queues) < 1 || len(c.Queues) > MaxAgentQueues {
		return Errorf(KindUnprocessable, "queues: %d of them, must be from 1 to %d", len(c.Queues), MaxAgentQueues)
	}
	for i, name := range c.Queues {
		if err := CheckName(fmt.Sprintf("queues[%d]", i), name); err != nil {
			return err
		}
	}
	if err := c.checkVectors(); err != nil {
		return err
	}
	if err := cmp.Or(c.checkFunctions(), CheckText("version", c.Version, MaxNameBytes)); err != nil {
		return err
	}
	if err := checkLabels("capabilities", c.Capabilities, MaxAgentCapabilities); err != nil {
		return err
	}
	err := checkRanges("",
		rangeCheck{"capacity", c.Capacity, 0, MaxAgentCapacity},
		rangeCheck{"lease_ttl_seconds", c.LeaseTTLSeconds, 0, MaxLeaseSeconds},
		rangeCheck{"labels", len(c.Labels), 0, MaxAgentLabels})
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(c.Labels)) {
		if err := CheckLabel("labels", name); err != nil {
			return err
		}
		if err := CheckText(fmt.Sprintf("labels.%.80s", name), c.Labels[name], MaxNameBytes); err != nil {
			return err
		}
	}
	return checkChoice("transport", c.Transport, "", "pull", "exec", "mcp_stdio", "mcp_http")
}

func (c *AgentConfig) checkVectors() error {
	if n := len(c.Vectors) + len(c.Texts); n > MaxAgentVectors {
		return Errorf(KindUnprocessable, "vectors: %d of them and of texts, at most %d are accepted", n, MaxAgentVectors)
	}
	for i, v := range c.Vectors {
		if err := checkRoutingVector(fmt.Sprintf("vectors[%d]", i), v); err != nil {
			return err
		}
		if len(v) != len(c.Vectors[0]) {
			return Errorf(KindUnprocessable, "vectors[%d]: %d components, the first has %d", i, len(v), len(c.Vectors[0]))
		}
	}
	return checkTexts("texts", c.Texts)
}

func checkTexts(field string, texts []string) error {
	for i, text := range texts {
		if text == "" || len(text) > MaxTaskTextBytes {
			return Errorf(KindUnprocessable, "%s[%d]: %d bytes, must be from 1 to %d", field, i, len(text), MaxTaskTextBytes)
		}
	}
	return nil
}

// AgentStatus says whether an agent gets tasks.
type AgentStatus string

// The statuses of agents.
const (
	AgentActive   AgentStatus = "active"
	AgentDraining AgentStatus = "draining" // finishes its tasks and gets no new ones
	AgentOffline  AgentStatus = "offline"  // sent no heartbeat for its lease_ttl_seconds
)

// AgentLoad says how busy an agent is: Score = 0.7 × TaskRatio + 0.3 × LatencyRatio.
type AgentLoad struct {
	Score        float64 `json:"score"`
	TaskRatio    float64 `json:"task_ratio"`    // number of its tasks / its capacity
	LatencyRatio float64 `json:"latency_ratio"` // LatencyMS / the queue's reference run time, at most 1
	LatencyMS    float64 `json:"latency_ms"`    // moving average of its run times
}

// Agent is the current state of an agent.
type Agent struct {
	ID string `json:"agent_id"`
	AgentConfig
	Status    AgentStatus `json:"status"`
	InFlight  int         `json:"in_flight"`
	Load      AgentLoad   `json:"load"`
	Completed uint64      `json:"completed"` // since the server started
	Failed    uint64      `json:"failed"`
	LastSeen  Timestamp   `json:"last_seen"`
	Outliers  []Outlier   `json:"outliers,omitempty"` // where it gets fewer tasks because of its failures
}

// Outlier says that an agent keeps failing a kind of task that other agents complete. It gets only
// one such task now and then, as a trial, until it succeeds.
type Outlier struct {
	Queue     string    `json:"queue"`
	Function  string    `json:"function,omitempty"` // empty: it fails all tasks of the queue
	Failures  int       `json:"failures"`           // in a row
	Since     Timestamp `json:"since"`              // the first of these failures
	NextTrial Timestamp `json:"next_trial"`
}

// AgentHeartbeat tells the server that an agent is alive.
type AgentHeartbeat struct {
	LatencyMS float64 `json:"latency_ms"` // run time that the agent itself measured; 0: none
}

// maxLatencyMillis is the longest run time that an agent may report: one day.
const maxLatencyMillis = 24 * 60 * 60 * 1000

// Check returns an error unless the heartbeat is valid. The error names the field and the value.
func (h *AgentHeartbeat) Check() error {
	if h.LatencyMS < 0 || h.LatencyMS > maxLatencyMillis {
		return Errorf(KindUnprocessable, "latency_ms: value %v invalid, must be from 0 to %d", h.LatencyMS, maxLatencyMillis)
	}
	return nil
}

// AgentNews is the response to a heartbeat.
type AgentNews struct {
	Status          AgentStatus `json:"status"`
	CancelRequested []TaskID    `json:"cancel_requested"` // tasks of the agent that it must stop
}

// RouteRequest asks which agent would get a task.
type RouteRequest struct {
	Queue   string    `json:"queue"`
	Vector  []float32 `json:"vector,omitempty"`
	Text    string    `json:"text,omitempty"`
	Tags    []string  `json:"tags,omitempty"`
	AgentID string    `json:"agent_id,omitempty"`
	Limit   int       `json:"limit,omitempty"` // number of candidates in the response; 0: 10
}

// Check returns an error unless the request is valid. The error names the field and the value.
func (r *RouteRequest) Check() error {
	if err := CheckName("queue", r.Queue); err != nil {
		return err
	}
	if err := checkRanges("", rangeCheck{"limit", r.Limit, 0, MaxCandidates}); err != nil {
		return err
	}
	return checkTarget(r.Vector, r.Text, r.Tags, r.AgentID)
}

// Decision says which agent gets a task, or would get it, and why.
type Decision struct {
	AgentID    string        `json:"agent_id,omitempty"` // empty: no agent
	Policy     RoutingPolicy `json:"policy"`
	TookUS     int64         `json:"took_us"`
	Fallback   string        `json:"fallback,omitempty"`  // the fallback that was used; empty: none
	Threshold  float64       `json:"threshold"`           // similarity that an agent needed
	Part       string        `json:"part,omitempty"`      // of a long text, by which the task is routed
	Truncated  bool          `json:"truncated,omitempty"` // not all of the text was read; only Route reports it
	Attempt    int           `json:"attempt,omitempty"`
	At         Timestamp     `json:"at,omitempty"` // when the task was given to the agent; 0: it was not
	Candidates []Candidate   `json:"candidates"`
}

// Candidate is an agent, or one of its functions, that was considered for a task.
type Candidate struct {
	AgentID    string    `json:"agent_id"`
	Function   string    `json:"function,omitempty"` // of the agent, which would do the task
	Similarity float64   `json:"similarity"`
	Fit        float64   `json:"fit,omitzero"` // ranks the agents, with their words and what the queue has learned; 0: the similarity does
	Load       AgentLoad `json:"load"`
	Eligible   bool      `json:"eligible"`
	Reason     string    `json:"reason,omitempty"` // why it is not eligible
}
