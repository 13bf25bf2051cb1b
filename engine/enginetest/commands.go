// Package enginetest makes commands of the engine, for tests that append them to a log themselves.
package enginetest

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
)

// CreateCollection returns the command that creates a collection.
func CreateCollection(tb testing.TB, name string, config api.CollectionConfig) []byte {
	tb.Helper()
	command, err := commands.Encode(commands.KindCreateCollection, commands.CreateCollection{Name: name, Config: config})
	if err != nil {
		tb.Fatal(err)
	}
	return command
}

// Write returns the command that applies op to the only shard of a collection. Both have the given
// number, which is 1 for the first collection of a DB.
func Write(tb testing.TB, number uint32, op api.Operation) []byte {
	tb.Helper()
	w := commands.Write{Collection: number, Shard: number, Operations: []api.Operation{op}}
	command, err := w.Append(nil)
	if err != nil {
		tb.Fatal(err)
	}
	return command
}

// NeedingVersion returns a command that changes nothing, and needs the given version.
func NeedingVersion(version byte) []byte {
	return []byte{version, byte(commands.KindUpdateAliases), '{', '}'}
}
