package api

// dependencyEdge leads from a node to one of its parents.
type dependencyEdge struct{ child, parent int }

// sortTopologically returns the nodes from 0 to len(parents)-1, each after all of parents[node].
// Nodes that already are in such an order stay in it. If there is no such order, sortTopologically
// returns an edge that is part of a cycle. It is a depth-first search, so its stack may get as deep
// as there are nodes.
func sortTopologically(parents [][]int) (order []int, cycle *dependencyEdge) {
	const entered, left = 1, 2
	visits := make([]byte, len(parents))
	var visit func(node int)
	visit = func(node int) {
		if visits[node] != 0 {
			return
		}
		visits[node] = entered
		for _, parent := range parents[node] {
			if visits[parent] == entered && cycle == nil {
				cycle = &dependencyEdge{node, parent}
			}
			visit(parent)
		}
		visits[node] = left
		order = append(order, node)
	}
	for node := range parents {
		visit(node)
	}
	if cycle != nil {
		return nil, cycle
	}
	return order, nil
}
