//go:build !vectord_previous

package commands

// Newest is the highest version of commands that this program supports.
const Newest = 13
