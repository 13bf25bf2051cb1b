//go:build vectord_next

package node

// Tests of upgrades use a build with this tag as the next release.
func init() { newestVersion++ }
