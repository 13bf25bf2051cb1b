package commands

import (
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// smallCommandBytes is the size up to which a command about existing tasks does not count as new
// data. It is enough for hundreds of heartbeats, or of completions with short results.
const smallCommandBytes = 64 << 10

// Grows reports whether a command brings new data, so that a server with a full disk should refuse
// it. Other commands must pass: they let agents empty their queues, and let guards roll flags back.
func Grows(command []byte) bool {
	r := &binary.Reader{Rest: command[1:]}
	switch Kind(command[0]) {
	case CommandSubmit, CommandSubmitAll, CommandSubmitGraph, CommandSubmitWriting, CommandRedrive, CommandSend, CommandRerun,
		CommandRestore, CommandRestoreExamples:
		return true
	case CommandChangeTasks:
		c, err := DecodeJSON[ChangeTasks](r.Rest)
		return err == nil && (c.Action == api.UpdateTasks || c.Action == api.RedriveTasks)
	case CommandPutState:
		return !strings.HasPrefix(r.String(), reservedPrefix)
	case CommandWriteStates:
		return slices.ContainsFunc(ReadWriteStates(r), func(c StateChange) bool {
			return !c.Delete && !strings.HasPrefix(c.Key, reservedPrefix)
		})
	case CommandCalls, CommandPlacedCalls, CommandGiveInput:
		return len(command) > smallCommandBytes
	}
	return false
}

// ChangesReserved reports whether a command may change a reserved state.
func ChangesReserved(command []byte) bool {
	r := &binary.Reader{Rest: command[1:]}
	switch Kind(command[0]) {
	case CommandPutState:
		return strings.HasPrefix(r.String(), reservedPrefix)
	case CommandDeleteState:
		c, err := DecodeJSON[DeleteState](r.Rest)
		return err != nil || strings.HasPrefix(c.Key, reservedPrefix)
	case CommandWriteStates:
		return slices.ContainsFunc(ReadWriteStates(r), func(c StateChange) bool {
			return strings.HasPrefix(c.Key, reservedPrefix)
		})
	}
	return false
}
