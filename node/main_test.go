package node

import (
	"flag"
	"os"
	"testing"
)

// parallel is how many tests with t.Parallel run at the same time. They start clusters and mostly
// wait for elections. On two cores, more of them would delay each other's heartbeats too much.
const parallel = "3"

func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue {
		if err := f.Value.Set(parallel); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}
