package api

import "bytes"

// JSONDepth returns how deep brackets nest in b. Callers use it to refuse malicious text before
// recursive code reads the text. For invalid JSON the result is meaningless.
func JSONDepth(b []byte) int {
	deepest, _ := scanJSON(b)
	return deepest
}

// listLength returns the number of values in a JSON array, and 0 for any other value.
func listLength(b []byte) int {
	if len(b) < 2 || b[0] != '[' || len(bytes.TrimSpace(b[1:len(b)-1])) == 0 {
		return 0
	}
	_, commas := scanJSON(b)
	return commas + 1
}

// scanJSON returns how deep brackets nest in b, and the number of commas directly within the
// outermost brackets.
func scanJSON(b []byte) (deepest, commas int) {
	depth := 0
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			i += 1 + len(JSONString(b[i+1:]))
		case c == '{' || c == '[':
			depth++
			deepest = max(deepest, depth)
		case c == '}' || c == ']':
			depth--
		case c == ',' && depth == 1:
			commas++
		}
	}
	return deepest, commas
}

// JSONString returns the content of a JSON string with its escapes. b begins after the first quote.
// If the string does not end, the result is b.
func JSONString(b []byte) []byte {
	for end := 0; ; end++ {
		n := bytes.IndexByte(b[end:], '"')
		if n < 0 {
			return b
		}
		end += n
		if backslashes := end - len(bytes.TrimRight(b[:end], `\`)); backslashes%2 == 0 {
			return b[:end]
		}
	}
}
