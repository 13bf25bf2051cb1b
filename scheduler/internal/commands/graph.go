package commands

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// Graph has tasks that are submitted together. A task can depend on earlier ones. These may be
// in an earlier Submit, and several Submits may be for the same queue.
type Graph []Submit

// Related reports whether any task of a submission has a Ref, DependsOnRefs or an OtherQueue. The
// tasks of such a submission are accepted together or not at all.
func Related(tasks []api.NewTask) bool {
	return slices.ContainsFunc(tasks, func(t api.NewTask) bool {
		return t.Ref != "" || t.OtherQueue != "" || len(t.DependsOnRefs) > 0
	})
}

// Append appends the encoded graph.
func (g Graph) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, len(g))
	for i := range g {
		dst = g[i].Append(dst)
	}
	return dst
}

// ReadGraph reads a Graph that shares memory with the command, as ReadSubmit does.
func ReadGraph(r *binary.Reader) Graph {
	g := make(Graph, r.Count(3))
	for i := range g {
		g[i] = ReadSubmit(r)
	}
	return g
}

// Link builds a graph and replaces refs by ids. order is the result of
// api.ParentsFirst, and queues has the queue for each task of the request. The map has the
// tasks of each queue in this order, and Link empties its lists.
func Link(order []int, queues []string, byQueue map[string]*Submit) (g Graph) {
	ids := map[string]api.TaskID{}
	for _, at := range order {
		from := byQueue[queues[at]]
		t := from.Tasks[0]
		from.Tasks = from.Tasks[1:]
		n := &t.New
		n.DependsOn = slices.Clone(n.DependsOn)
		for _, ref := range n.DependsOnRefs {
			n.DependsOn = append(n.DependsOn, ids[ref])
		}
		ids[n.Ref] = t.ID
		n.Ref, n.DependsOnRefs, n.OtherQueue = "", nil, ""
		if len(g) == 0 || g[len(g)-1].Queue != from.Queue {
			g = append(g, Submit{Queue: from.Queue, Config: from.Config, InMemory: from.InMemory})
		}
		last := &g[len(g)-1]
		last.Tasks, last.Indexes = append(last.Tasks, t), append(last.Indexes, at)
	}
	return g
}

// AsRequested puts the results for the tasks of a graph into the order of the request. It does
// nothing if results are missing, as they are for a repeated completion.
func AsRequested[T any](g Graph, results []T) {
	var indexes []int
	for i := range g {
		indexes = append(indexes, g[i].Indexes...)
	}
	if len(results) == len(indexes) {
		for i, result := range slices.Clone(results) {
			results[indexes[i]] = result
		}
	}
}

// Outside returns a task without its dependencies on tasks that the same command will submit. The
// map ids contains the earlier tasks of the command. Its keys are their ids in the command, and its
// values are the ids that they will have. The two differ if a task repeats an earlier submission.
// In that case, Outside also replaces the id in t.New.DependsOn.
func (t *Submission) Outside(ids map[api.TaskID]api.TaskID) *api.NewTask {
	n, changed := t.New, false
	n.DependsOn = nil
	for i, parent := range t.New.DependsOn {
		if id, ok := ids[parent]; ok && id != parent {
			t.New.DependsOn[i], changed = id, true
		}
		if id := t.New.DependsOn[i]; ids[id] != id {
			n.DependsOn = append(n.DependsOn, id)
		}
	}
	if changed {
		t.Body = AppendBody(nil, &t.New)
	}
	return &n
}
