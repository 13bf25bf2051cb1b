//go:build vectord_previous

package commands

// Newest is one version lower than in a build without the tag vectord_previous. Tests of mixed
// versions use a build with the tag as the older program.
const Newest = 12
