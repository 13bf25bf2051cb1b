package ledger_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/pbft/ledger"
)

// approvals is a state machine that does nothing but count.
type approvals int

func (a *approvals) Apply(entries []logentry.Entry) ([]logentry.Result, func() error, error) {
	results := make([]logentry.Result, len(entries))
	for i, e := range entries {
		*a++
		results[i] = logentry.Result{Index: e.Index, Value: int(*a)}
	}
	return results, func() error { return nil }, nil
}

// Four parties keep a ledger of approvals. Whoever knows their keys can verify an entry later.
func Example() {
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	var parties ledger.Group
	var keys []ed25519.PrivateKey
	for range 4 {
		public, private, _ := ed25519.GenerateKey(nil)
		keys = append(keys, private)
		address, release, err := testutil.ReserveAddress()
		if err != nil {
			fmt.Println(err)
			return
		}
		defer release()
		parties.Members = append(parties.Members, ledger.Member{Address: address, Key: public})
	}
	var logs []*ledger.Log
	for i, key := range keys {
		log, err := ledger.Open(new(approvals), 0, ledger.Options{
			Group: parties, Self: i, Key: key, Dir: filepath.Join(dir, fmt.Sprint(i)), Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			fmt.Println(err)
			return
		}
		defer log.Close()
		logs = append(logs, log)
	}

	result, err := logs[2].Propose(context.Background(), 0, []byte("pay invoice 17"))
	fmt.Println(result.Value, err)

	proof, err := logs[2].Proof(result.Index)
	if err != nil {
		fmt.Println(err)
		return
	}
	entry, err := ledger.Verify(parties, proof, result.Index)
	fmt.Printf("%s %v\n", entry.Command, err)
	// Output:
	// 1 <nil>
	// pay invoice 17 <nil>
}
