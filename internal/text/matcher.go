package text

// Matcher is a compiled Query, with which a Scan tests texts. It looks for all sequences at once,
// so its time is linear in the sizes of the text and the query (Aho and Corasick, "Efficient String
// Matching", 1977). It is safe for concurrent use.
type Matcher struct {
	clauses int
	states  []state // the first one stands for no tokens
	next    map[step]int
}

// A state stands for the first tokens of at least one sequence.
type state struct {
	shorter int   // the state of the longest proper suffix of these tokens
	clauses []int // the clauses that have exactly these tokens as a sequence
}

type step struct {
	from  int
	token string
}

// NewMatcher compiles a query.
func NewMatcher(q Query) *Matcher {
	type cursor struct {
		clause, state int
		rest          Sequence
	}
	var cursors []cursor
	for i, clause := range q {
		for _, sequence := range clause {
			cursors = append(cursors, cursor{clause: i, rest: sequence})
		}
	}

	// Each round adds one token of every sequence, because a new state refers to shorter ones.
	m := &Matcher{clauses: len(q), states: make([]state, 1), next: map[step]int{}}
	for len(cursors) > 0 {
		unfinished := cursors[:0]
		for _, c := range cursors {
			c.state = m.extend(c.state, c.rest[0])
			c.rest = c.rest[1:]
			if len(c.rest) > 0 {
				unfinished = append(unfinished, c)
			} else {
				m.states[c.state].clauses = append(m.states[c.state].clauses, c.clause)
			}
		}
		cursors = unfinished
	}
	return m
}

// extend returns the state that has one more token than another. It adds the state if necessary.
func (m *Matcher) extend(from int, token string) int {
	if to, ok := m.next[step{from, token}]; ok {
		return to
	}

	var added state
	if from != 0 {
		added.shorter = m.advance(m.states[from].shorter, token)
	}
	m.next[step{from, token}] = len(m.states)
	m.states = append(m.states, added)
	return len(m.states) - 1
}

// advance returns the state after the next token of a text.
func (m *Matcher) advance(from int, token string) int {
	for {
		to, ok := m.next[step{from, token}]
		if ok || from == 0 {
			return to
		}
		from = m.states[from].shorter
	}
}

// Scan is the progress of a Matcher through the tokens of a text. It is for one goroutine. The zero
// value needs a Reset.
type Scan struct {
	matcher   *Matcher
	current   int    // the state after the tokens so far
	reached   []bool // by state
	satisfied []bool // by clause
	missing   int    // the number of clauses that are not satisfied
}

// Reset begins a new text. It keeps the memory of s.
func (s *Scan) Reset(m *Matcher) {
	s.matcher, s.current, s.missing = m, 0, m.clauses
	s.reached = append(s.reached[:0], make([]bool, len(m.states))...)
	s.satisfied = append(s.satisfied[:0], make([]bool, m.clauses)...)
}

// Add takes the next token. It returns false as soon as further tokens make no difference.
func (s *Scan) Add(token string) (more bool) {
	states := s.matcher.states
	s.current = s.matcher.advance(s.current, token)

	for i := s.current; !s.reached[i]; i = states[i].shorter {
		s.reached[i] = true
		for _, clause := range states[i].clauses {
			if !s.satisfied[clause] {
				s.satisfied[clause] = true
				s.missing--
			}
		}
	}
	return s.missing > 0
}

// Matched reports whether the tokens so far satisfy the query.
func (s *Scan) Matched() bool { return s.missing == 0 && s.matcher.clauses > 0 }
