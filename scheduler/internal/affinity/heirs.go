package affinity

import (
	"slices"

	"github.com/vectord/vectord/api"
)

// This file decides for which trade a learned example counts, although teams change.
//
//   - An edited description is a new trade. It inherits the examples of the function or agent with
//     its name, unless it now describes other work.
//   - A trade that has joined could not get the earlier tasks, so these say nothing against it. The
//     examples that it wins by the descriptions are set aside.

// nameOf returns the name under which a trade inherits: its function's name, or else its agent's.
func nameOf(function, agent string) string {
	if function != "" {
		return "function " + function
	}
	return "agent " + agent
}

// Heir returns the trade for which an example certainly counts now, or 0. Model.Heir also knows the
// heirs by name.
func (of *Agents[A]) Heir(e *api.RoutingExample) api.TradeID {
	if trade, ok := of.certainHeir(e); ok {
		return of.trades[trade].Trade
	}
	return 0
}

// MayHaveHeir reports whether a Model may find a trade for an example.
func (of *Agents[A]) MayHaveHeir(e *api.RoutingExample) bool {
	hasNamesake := len(of.byName[nameOf(e.Function, e.AgentID)]) > 0
	return of.Heir(e) != 0 || hasNamesake && e.Description != ""
}

// certainHeir returns the index of an example's own trade. If that has no agents, the heir is the
// only trade with the same first text. So agents keep their examples when they add texts, and
// functions when they get another name.
func (of *Agents[A]) certainHeir(e *api.RoutingExample) (trade int, ok bool) {
	if trade, ok = of.byID[e.TradeID]; ok {
		return trade, true
	}
	trade, ok = of.bySummary[e.Description]
	return trade, ok && trade != ambiguous
}

// related returns the similarity above which two descriptions are probably about the same work. The
// parameter floor is the result of Floor.
func related(floor float64) float64 { return (max(floor, 0.5) + 1) / 2 }

// lesson is a learned example during training.
type lesson struct {
	*Learned
	vector []float32
	trade  int // an index of Agents.trades
}

// heirByName returns the trade with an example's name that is most like its former description.
func (of *Agents[A]) heirByName(e *api.RoutingExample, former []float32, floor float64) (trade int, ok bool) {
	named := of.byName[nameOf(e.Function, e.AgentID)]

	// Different programs may use the same name for an agent, or call their functions "run".
	least := related(floor)
	if e.Function != "" && len(named) == 1 {
		least = floor
	}

	for _, i := range named {
		if similarity := of.trades[i].Similarity(former); similarity >= least {
			trade, least, ok = i, similarity, true
		}
	}
	return trade, ok
}

// lostToNewcomer reports whether the descriptions give an example to a class that was not there
// when it was learned. classes has the class of each trade.
func (of *Agents[A]) lostToNewcomer(l *lesson, classes []int) bool {
	known := of.knownClasses(l, classes)
	hasNewcomer := slices.ContainsFunc(classes, func(class int) bool { return !known[class] })
	return hasNewcomer && !known[classes[of.winner(l, nil)]]
}

// relapses reports whether a Model without a correction gives its text not to a newcomer, but to a
// trade that the correction has ruled out.
func (of *Agents[A]) relapses(l *lesson, m *Model, classes []int) bool {
	if Worth(&l.RoutingExample) == 0 {
		return false
	}

	winner := of.winner(l, m)
	if classes[winner] == classes[l.trade] || !of.knownClasses(l, classes)[classes[winner]] {
		return false
	}
	return l.Source == api.ExampleReassigned || slices.Contains(l.NotFor, of.trades[winner].Trade)
}

// knownClasses reports for each class whether it was there when an example was learned.
func (of *Agents[A]) knownClasses(l *lesson, classes []int) []bool {
	known := make([]bool, len(classes))
	known[classes[l.trade]] = true
	for i := range of.trades {
		known[classes[i]] = known[classes[i]] || of.wasThere(i, l.Census)
	}
	return known
}

// winner returns the trade that fits an example best. m may be nil.
func (of *Agents[A]) winner(l *lesson, m *Model) int {
	return of.winnerAmong(l, m, func(int) bool { return true })
}

// winnerAmong is like winner, but only the example's own trade and the included ones compete.
func (of *Agents[A]) winnerAmong(l *lesson, m *Model, includes func(trade int) bool) int {
	scores := of.judge(Part{l.Text, l.vector}, m)
	best := l.trade
	for i := range scores {
		if scores[i].fit > scores[best].fit && includes(i) {
			best = i
		}
	}
	return best
}

// wasThere reports whether a Census has a trade, perhaps with an earlier description.
func (of *Agents[A]) wasThere(trade int, c Census) bool {
	d := of.trades[trade]
	if c.has(uint64(d.Trade)) {
		return true
	}

	explainsName := func(other int) bool { return c.has(uint64(of.trades[other].Trade)) }
	return c.has(d.nameKey()) && !slices.ContainsFunc(of.byName[d.name], explainsName)
}
