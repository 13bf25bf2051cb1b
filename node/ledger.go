package node

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/replication/pbft/ledger"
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
// writes the ledger's identity to the file membersFile. This file shows to which ledger the
// directory belongs.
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
			return nil, api.Errorf(api.KindInvalid, "a member of a ledger cannot use Config.FS")
		}
		return nil, nil
	}
	conflict := func(format string, args ...any) error {
		return api.Errorf(api.KindConflict, "data directory %q %s", c.DataDir, fmt.Sprintf(format, args...))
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
		return nil, api.Errorf(api.KindInvalid, "a node cannot be a member of a cluster and of a ledger")
	case known && !bytes.Equal(identity, c.Ledger.Identity()):
		return nil, conflict("belongs to a ledger with other members or another version: their keys, their order and the version never change")
	case known:
	case cluster.IsMember(c.DataDir):
		return nil, conflict("belongs to a node of a cluster: a ledger begins with an empty directory")
	default:
		if _, err := os.Stat(filepath.Join(c.DataDir, formatFile)); err == nil {
			return nil, conflict("has data that the other members lack: a ledger begins with an empty directory")
		}
		if err := durable.WriteFile(durable.OS, file, c.Ledger.Identity()); err != nil {
			return nil, fmt.Errorf("begin the ledger: %w", err)
		}
	}
	return &ledger.Options{Group: c.Ledger.Group, Dir: filepath.Join(c.DataDir, ledgerDir, logDir), Self: self,
		Key: c.Ledger.Key, RequestTimeout: c.Ledger.RequestTimeout, Now: c.machineClock}, nil
}

// readMembers returns the ledger's identity, or nil if the data directory belongs to no ledger.
func readMembers(dataDir string) ([]byte, error) {
	identity, err := os.ReadFile(filepath.Join(dataDir, ledgerDir, membersFile))
	if err == nil {
		return identity, ledger.CheckIdentity(identity)
	}
	if _, noLog := os.Stat(filepath.Join(dataDir, ledgerDir, logDir)); errors.Is(err, os.ErrNotExist) && noLog != nil {
		return nil, nil
	}
	return nil, err
}

// Ledger returns the node's ledger, or nil if the node is not a member of one.
func (n *Node) Ledger() *LedgerView {
	if n.replica.Ledger == nil {
		return nil
	}
	return &LedgerView{n.replica.Ledger, n.replica.DB}
}

// LedgerView shows what a member knows about its ledger.
type LedgerView struct {
	log *ledger.Log
	db  *engine.DB
}

// Writable returns an error if this member hears from too few others to agree on a write.
func (l *LedgerView) Writable() error { return l.log.Writable() }

// Proof returns a proof that the members have agreed on an entry.
func (l *LedgerView) Proof(index uint64) ([]byte, error) { return l.log.Proof(index) }

// Collections returns the names of the collections, by the numbers that proofs have instead.
func (l *LedgerView) Collections() map[uint32]string { return l.db.CollectionsByID() }

// Members returns what this member knows about all members, including itself.
func (l *LedgerView) Members() (members []api.LedgerMember) {
	for _, s := range l.log.Members() {
		members = append(members, api.LedgerMember{Address: s.Address, Key: s.Key, Self: s.Self, Alive: s.Alive,
			Primary: s.Primary, Evidence: s.Evidence})
	}
	return members
}

// Describe explains in plain text what a command in a ledger does.
func Describe(command []byte) (string, error) { return engine.DescribeCommand(command) }
