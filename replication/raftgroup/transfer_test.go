package raftgroup

import (
	"reflect"
	"sync/atomic"
	"testing"
	"unsafe"
)

// TestTransferThatNeverEnds: after a transfer of leadership that never finishes, hashicorp/raft
// refuses entries forever. The two voters must get a leader all the same.
func TestTransferThatNeverEnds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, 2, Options{})
		c.put(0, 10)
		stuck := c.leader().get()
		// No sequence of calls reliably causes this state, so the test sets the field directly.
		field := reflect.ValueOf(stuck.raft).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
		atomic.StoreInt32((*int32)(unsafe.Pointer(field.UnsafeAddr())), 1)
		c.eventually("the node is opened again", func() bool {
			for _, n := range c.nodes {
				if n.get() == stuck {
					go func() { _, _ = n.do(t.Context(), kvCommand{Op: "put", Key: "k", New: "v"}) }()
					return false
				}
			}
			return true
		})
		c.put(10, 20)
		if values := c.same().Values; len(values) < 20 {
			t.Errorf("%d of 20 acknowledged values are left", len(values))
		}
	})
}
