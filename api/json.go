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
	inString := false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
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
