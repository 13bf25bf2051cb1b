package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/replication/pbft/ledger"
)

const byzantine = "byzantine"

// ledgerFlags configure a server that is a member of a ledger.
type ledgerFlags struct {
	Consensus string `help:"How servers agree: raft, or byzantine if they belong to parties that do not trust each other; see docs/concepts/byzantine.md." enum:"raft,byzantine" default:"raft" setting:""`
	Members   string `help:"With --consensus byzantine: file with the address and public key of each server, the same for all." setting:"" placeholder:"FILE"`
	MemberKey string `help:"With --consensus byzantine: file with this server's key; see vectord cert member." setting:"" placeholder:"FILE"`
}

// on reports whether the server is a member of a ledger.
func (f *ledgerFlags) on() bool { return f.Consensus == byzantine }

// options returns the configuration of the ledger, or nil if the server is not a member of a
// ledger.
func (f *ledgerFlags) options() (*node.Ledger, error) {
	switch given := f.Members != "" || f.MemberKey != ""; {
	case !f.on() && given:
		return nil, errors.New("--members and --member-key require --consensus byzantine")
	case !f.on():
		return nil, nil
	case f.Members == "" || f.MemberKey == "":
		return nil, errors.New("--consensus byzantine requires --members and --member-key")
	}
	group, err := ledger.ReadMembers(f.Members)
	if err != nil {
		return nil, fmt.Errorf("--members: %w", err)
	}
	key, err := ledger.ReadKey(f.MemberKey)
	if err == nil {
		_, err = group.Find(key)
	}
	if err != nil {
		return nil, fmt.Errorf("--member-key: %w", err)
	}
	return &node.Ledger{Group: group, Key: key}, nil
}

type certMemberCmd struct {
	Address string `arg:"" help:"Address at which the other members reach this one, and on which it listens for them." placeholder:"HOST:PORT"`
	Key     string `help:"Output file for the key; keep it secret." default:"member.key" placeholder:"FILE"`
}

// Help is shown by cert member --help.
func (certMemberCmd) Help() string {
	return `Example:

    vectord cert member 10.0.0.1:6337

Each party creates its own key and gives the printed line to the others. All lines together, in the same order for everybody,
are the file for --members. An existing key is not overwritten.`
}

// Run creates the key and prints the member's line.
func (c *certMemberCmd) Run(s *session) error {
	key, err := ledger.CreateKey(c.Key)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Stdout, ledger.Member{Address: c.Address, Key: key})
	return err
}

type verifyCmd struct {
	File    string `arg:"" help:"File with the response of GET /ledger/proofs/{index} or GET /ledger/members; - for stdin."`
	Members string `help:"File with the members of the ledger." required:"" placeholder:"FILE"`
}

// Help is shown by verify --help.
func (verifyCmd) Help() string {
	return `Example:

    curl localhost:6333/ledger/proofs/16777217 > proof.json
    vectord verify --members members proof.json

The response to a write lists its indexes in ledger_entries. The version of a point is such an index too. The command prints
the entry, and which member has signed it. The exit code is 1 if the members have not agreed on it.

Given the response of GET /ledger/members, the command checks the evidence against members that have contradicted themselves.
The exit code is 1 if there is no evidence, or if any of it is invalid.`
}

// Run checks the proof or the evidence.
func (c *verifyCmd) Run(s *session) error {
	group, err := ledger.ReadMembers(c.Members)
	if err != nil {
		return err
	}
	in := s.Stdin
	if c.File != "-" {
		f, err := os.Open(c.File)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}
	text, err := io.ReadAll(in)
	if err != nil {
		return fmt.Errorf("read %s: %w", c.File, err)
	}
	var proof struct{ Result api.LedgerProof }
	if json.Unmarshal(text, &proof) == nil && proof.Result.Proof != nil {
		return verifyProof(s.Stdout, group, proof.Result)
	}
	var members struct{ Result health.LedgerMembers }
	if json.Unmarshal(text, &members) == nil && len(members.Result) > 0 {
		return verifyEvidence(s.Stdout, group, members.Result)
	}
	return fmt.Errorf("%s is not an answer of GET /ledger/proofs/{index} or GET /ledger/members: %.200q", c.File, text)
}

// proofCaveat ends the output for a proof, because no signature covers the effect of a command.
const proofCaveat = `The members have agreed on this command. The proof does not show whether it had an effect: they skip
repeated requests, and refuse commands that do not fit their data.`

func verifyProof(w io.Writer, group ledger.Group, p api.LedgerProof) error {
	proved, err := ledger.Verify(group, p.Proof, p.Index)
	if err != nil {
		return err
	}
	description, err := node.Describe(proved.Command)
	if err != nil {
		description = fmt.Sprintf("nothing, because all members refuse it: %q", err)
	}
	_, err = fmt.Fprintf(w, "The proof is valid.\n\nindex    %d\ntime     %s\nsent by  member %d (%s)\nagreed   members %s\ncommand  %s\n\n%s\n",
		proved.Index, time.UnixMilli(proved.Time).UTC().Format(time.RFC3339Nano), proved.Sender, group.Members[proved.Sender].Address,
		strings.Trim(fmt.Sprint(proved.Signers), "[]"), strings.ReplaceAll(description, "\n", "\n         "), proofCaveat)
	return err
}

// verifyEvidence checks all evidence in a list of members. It takes the accused member from the
// signatures, because nobody has signed the list.
func verifyEvidence(w io.Writer, group ledger.Group, members health.LedgerMembers) error {
	var found strings.Builder
	for i, m := range members {
		if m.Evidence == nil {
			continue
		}
		c, err := ledger.VerifyEvidence(group, m.Evidence)
		if err != nil {
			return fmt.Errorf("member %d: %w", i, err)
		}
		fmt.Fprintf(&found, "\nMember %d (%s) has signed two different digests for batch %d in view %d:\n  %x\n  %x\n",
			c.Member, group.Members[c.Member].Address, c.Batch, c.View, c.Digests[0], c.Digests[1])
	}
	if found.Len() == 0 {
		return errors.New("the list of members has no evidence")
	}
	_, err := fmt.Fprintf(w, "The evidence is valid.\n%s", &found)
	return err
}

// printLedger prints the members as a table, and returns an error if nothing can be written.
func printLedger(w io.Writer, m health.LedgerMembers) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "MEMBER\tADDRESS\tPRIMARY\tALIVE\tEVIDENCE")
	for i, member := range m {
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\t%s\n", i, member.Address, yesNo(member.Primary), yesNo(member.Alive), yesNo(member.Evidence != nil))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if err := m.Err(); err != nil {
		return fmt.Errorf("this member cannot write: %w", err)
	}
	return nil
}
