package raftgroup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestWhileLeading makes a call hang and checks when WhileLeading gives up. Each letter of looks is
// one check for another leader, 'y' if there is one. Two in a row must end the call.
func TestWhileLeading(t *testing.T) {
	f := func(looks string, want time.Duration) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			another := func() bool {
				look := int(time.Since(began)/leaderLook) - 1
				return look < len(looks) && looks[look] == 'y'
			}
			_, err := WhileLeading(t.Context(), another, func(ctx context.Context) ([]byte, error) {
				select {
				case <-ctx.Done():
					return nil, ctx.Err()
				case <-time.After(time.Minute):
					return nil, nil
				}
			})
			if took := time.Since(began); took != want || errors.Is(err, context.Canceled) != (want < time.Minute) {
				t.Errorf("%s: ended after %v with %v, want %v", looks, took, err, want)
			}
		})
	}
	f("nnyy", 4*leaderLook)
	f("ynynn", time.Minute)
}
