// Package lint tests the whole module: which packages may import which (see
// docs/internals/architecture.md), and whether comments are easy to read.
package lint
