package monitor

import (
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
)

// Overview is the response to GET /overview.
type Overview struct {
	Node             *Node                   `json:"node,omitempty"`    // nil: the caller may not see it, as for the next fields
	Cluster          *Cluster                `json:"cluster,omitempty"` // nil also for a standalone server
	Agents           map[api.AgentStatus]int `json:"agents,omitempty"`  // number of agents by status
	Collections      []Collection            `json:"collections"`
	CollectionsTotal int                     `json:"collections_total"` // also counts those that the list leaves out
	Queues           []Queue                 `json:"queues"`
	QueuesTotal      int                     `json:"queues_total"`
	Warnings         []Warning               `json:"warnings"` // the most serious first
}

// Node describes the node that answers.
type Node struct {
	ID        uint64        `json:"id"`
	Version   string        `json:"version"`
	Commit    string        `json:"commit,omitempty"`
	StartedAt api.Timestamp `json:"started_at"`
	Usage
}

// Cluster summarizes the nodes of a cluster.
type Cluster struct {
	Nodes  int    `json:"nodes"`
	Alive  int    `json:"alive"`
	Leader uint64 `json:"leader,omitempty"` // 0: there is none
}

// Collection summarizes a collection.
type Collection struct {
	Name        string               `json:"name"`
	Status      api.CollectionStatus `json:"status"`
	Problem     string               `json:"problem,omitempty"`
	Points      int                  `json:"points"`
	Bytes       int64                `json:"bytes"`
	Distributed bool                 `json:"placed"`
	// Recall and RecallTarget are those of the vectors that are furthest below their target. Recall is
	// nil before the first measurement.
	Recall       *float64  `json:"recall"`
	RecallTarget *float64  `json:"recall_target"`
	Vectors      []Vectors `json:"vectors"`
	Contents
}

// Contents estimates how many points of a collection are memories, documents and their passages.
type Contents struct {
	Memories  int `json:"memories"`
	Documents int `json:"documents"`
	Passages  int `json:"passages"`
}

// contentsOf reads the sizes of the payload indexes that writes of memories and documents create.
// Counting the points would be too slow for an overview.
func contentsOf(fields map[string]api.FieldInfo) (c Contents) {
	kinds := fields["kind"].Points
	ofDocuments := min(kinds, fields["document"].Points, fields["revision"].Points)
	if c.Passages = min(ofDocuments, fields["hash"].Points); c.Passages > 0 {
		c.Documents = ofDocuments - c.Passages
	}
	if _, ok := fields["superseded_by"]; ok {
		c.Memories = min(fields["created_at"].Points, kinds-c.Documents-c.Passages)
	}
	return c
}

// StatusUnknown is the status of a collection whose shards do not answer in time.
const StatusUnknown api.CollectionStatus = "unknown"

// Vectors describes the vectors of one name.
type Vectors struct {
	Name     string `json:"name"`
	Kind     string `json:"kind"` // dense, multi or sparse
	Size     int    `json:"size,omitempty"`
	Distance string `json:"distance,omitempty"`
	Text     bool   `json:"text"` // they can be searched by text
}

// collectionOf summarizes a collection. The models decide which vectors can be searched by
// text.
func collectionOf(name string, info *api.CollectionInfo, models []api.TextModel) Collection {
	c := Collection{Name: name, Status: info.Status, Problem: info.Problem, Points: info.Points,
		Bytes: info.VectorBytes + info.PayloadBytes, Distributed: info.Placement != nil, Contents: contentsOf(info.Fields)}
	for _, vectors := range slices.Sorted(maps.Keys(info.Config.Params.Vectors)) {
		p := info.Config.Params.Vectors[vectors]
		v := Vectors{Name: vectors, Kind: "dense", Size: p.Size, Distance: p.Distance.String()}
		if p.Multi != nil {
			v.Kind = "multi"
		} else {
			v.Text = slices.ContainsFunc(models, func(m api.TextModel) bool { return m.Size == p.Size })
		}
		c.Vectors = append(c.Vectors, v)
		c.addRecall(info, vectors)
	}
	for _, vectors := range slices.Sorted(maps.Keys(info.Config.Params.SparseVectors)) {
		c.Vectors = append(c.Vectors, Vectors{Name: vectors, Kind: "sparse", Text: true})
	}
	return c
}

// addRecall takes over the recall of the vectors called name if it is worse than that of the
// others.
func (c *Collection) addRecall(info *api.CollectionInfo, name string) {
	state := info.Recall[name]
	h, err := info.Config.HNSWOf(name)
	if err != nil || h.EfSearch != 0 { // the client has chosen the effort, so there is no target
		return
	}
	below := func(target, ratio *float64) float64 {
		if target == nil || ratio == nil {
			return -1
		}
		return *target - *ratio
	}
	if c.RecallTarget == nil || below(&h.RecallTarget, state.Ratio) > below(c.RecallTarget, c.Recall) {
		c.Recall, c.RecallTarget = state.Ratio, &h.RecallTarget
	}
}

// Queue summarizes a queue.
type Queue struct {
	Name     string                 `json:"name"`
	Counts   map[api.TaskStatus]int `json:"counts"` // of tasks by status
	Agents   int                    `json:"agents"` // active agents that serve the queue
	OldestMS int64                  `json:"oldest_ms"`
	Paused   bool                   `json:"paused"`
}

// queueOf summarizes a queue.
func queueOf(q *api.QueueInfo) Queue {
	return Queue{Name: q.Name, Counts: q.Counts, Agents: q.Agents, OldestMS: q.OldestMS, Paused: q.Config.Halted()}
}

// Usage says how much of its machine a node uses.
type Usage struct {
	MemoryBytes       int64  `json:"memory_bytes"`
	MemoryLimitBytes  int64  `json:"memory_limit_bytes"`  // 0: none
	DiskFreeBytes     uint64 `json:"disk_free_bytes"`     // 0: unknown
	DiskCapacityBytes uint64 `json:"disk_capacity_bytes"` // 0: unknown

	// CheckpointUntil is when the node removes its checkpoint from before an upgrade, at the latest.
	// 0: it has none.
	CheckpointUntil api.Timestamp `json:"checkpoint_until,omitzero"`

	// Refusal is why the node refuses writes that add data. nil: it accepts them.
	Refusal error `json:"-"`
}

// Warning says in a sentence what somebody should look at.
type Warning struct {
	Level WarningLevel `json:"level"`
	Text  string       `json:"text"`
	Path  string       `json:"path"` // of the route that says more
}

// WarningLevel says how serious a Warning is.
type WarningLevel string

// The levels of warnings.
const (
	LevelError   WarningLevel = "error"   // something does not work
	LevelWarning WarningLevel = "warning" // something needs attention soon
)
