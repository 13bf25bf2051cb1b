//go:build !minilm

package minilm

// Embedded has the converted weights if the program was built with the tag minilm. Otherwise it is
// empty.
var Embedded string
