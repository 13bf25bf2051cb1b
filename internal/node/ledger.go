package node

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/server"
)

// Ledger makes the node a member of a ledger. The members of a ledger belong to parties that do not
// trust each other. All members keep the same collections. A ledger has no tasks, queues, agents,
// states and schedules, because these need a leader that all members trust. Each member has its own
// flags, for the optimizations of its server.
type Ledger struct {
	ledger.Group
	Key ed25519.PrivateKey // of this member
	// RequestTimeout is how long a command may wait for its place in the log; 0:
	// pbft.DefaultRequestTimeout. After that time, the members replace the primary, which assigns
	// these places.
	RequestTimeout time.Duration
}

// The folder ledgerDir in the data directory contains the log. Before the node creates the log, it
// writes the members' keys to the file membersFile. This file shows to which ledger the directory
// belongs.
const (
	ledgerDir   = "ledger"
	membersFile = "members"
	flagsFile   = "flags" // see flagFile
	formatFile  = "FORMAT"
)

// openLedger returns the options of a ledger's log, or nil if the node is not a member of a ledger.
// If the data directory already has other data, openLedger returns an error before it changes
// anything.
func openLedger(c *Config) (*ledger.Options, error) {
	if c.FS != nil {
		if c.Ledger != nil {
			return nil, vectord.Errorf(vectord.KindInvalid, "a member of a ledger cannot use Config.FS")
		}
		return nil, nil
	}
	conflict := func(format string, args ...any) error {
		return vectord.Errorf(vectord.KindConflict, "data directory %q %s", c.DataDir, fmt.Sprintf(format, args...))
	}
	file := filepath.Join(c.DataDir, ledgerDir, membersFile)
	identity, err := readMembers(c.DataDir)
	known := identity != nil
	if err != nil {
		return nil, fmt.Errorf("open the ledger: %w", err)
	}
	if c.Ledger == nil {
		if known {
			return nil, conflict("belongs to a member of a ledger: start it with --consensus byzantine")
		}
		return nil, nil
	}
	self, err := c.Ledger.Find(c.Ledger.Key)
	if err != nil {
		return nil, err
	}
	switch {
	case c.Cluster != nil:
		return nil, vectord.Errorf(vectord.KindInvalid, "a node cannot be a member of a cluster and of a ledger")
	case known && !bytes.Equal(identity, c.Ledger.Identity()):
		return nil, conflict("belongs to a ledger with other members: their keys and their order never change")
	case known:
	case isNode(c.DataDir):
		return nil, conflict("belongs to a node of a cluster: a ledger begins with an empty directory")
	default:
		if _, err := os.Stat(filepath.Join(c.DataDir, formatFile)); err == nil {
			return nil, conflict("has data that the other members lack: a ledger begins with an empty directory")
		}
		err := replaceFile(file, func(string) ([]byte, error) { return c.Ledger.Identity(), nil })
		if err == nil {
			err = syncDir(c.DataDir) // which may have got a new folder
		}
		if err != nil {
			return nil, fmt.Errorf("begin the ledger: %w", err)
		}
	}
	return &ledger.Options{Group: c.Ledger.Group, Dir: filepath.Join(c.DataDir, ledgerDir, logDir), Self: self,
		Key: c.Ledger.Key, RequestTimeout: c.Ledger.RequestTimeout}, nil
}

// readMembers returns the members' keys, or nil if the data directory belongs to no ledger.
func readMembers(dataDir string) ([]byte, error) {
	identity, err := os.ReadFile(filepath.Join(dataDir, ledgerDir, membersFile))
	if err == nil {
		return identity, nil
	}
	if _, noLog := os.Stat(filepath.Join(dataDir, ledgerDir, logDir)); errors.Is(err, os.ErrNotExist) && noLog != nil {
		return nil, nil
	}
	return nil, err
}

// Ledger returns the node's ledger, or nil if the node is not a member of one.
func (n *Node) Ledger() server.Ledger {
	if n.replica.Ledger == nil {
		return nil
	}
	return servedLedger{n.replica.Ledger, n.replica.DB}
}

type servedLedger struct {
	*ledger.Log
	db *engine.DB
}

// Collections implements server.Ledger.
func (l servedLedger) Collections() map[uint32]string { return l.db.CollectionsByID() }

// Members implements server.Ledger.
func (l servedLedger) Members() (members []server.LedgerMember) {
	for _, s := range l.Log.Members() {
		members = append(members, server.LedgerMember{Address: s.Address, Key: s.Key, Self: s.Self, Alive: s.Alive,
			Primary: s.Primary, Evidence: s.Evidence})
	}
	return members
}

// Describe explains in plain text what a command in a ledger does.
func Describe(command []byte) (string, error) { return commands.Describe(command) }
