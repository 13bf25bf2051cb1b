// Package payload reads, edits and filters the JSON objects that points carry.
//
// Parse turns a payload into Values, and a Path selects some of these Values. SetKeys and
// DeleteKeys edit a payload, and a Selection copies the parts that a client wants.
//
// A Filter tests points. It is a tree of functions that NewFilter compiles from a api.Filter.
// Each kind of condition has its own file, such as has_id.go. A condition on a field consists of
// tests, such as the one in range.go.
//
// To add a kind of condition, copy a file such as has_id.go and add a line to the table in
// filter.go. To add a test of fields, copy a file such as range.go and add a line to the table in
// field.go. Also add the new condition or test to payloadtest. Then the unit tests of
// engine/internal/payloadindex check that it has the same result with and without payload indexes.
package payload
