package rest

import (
	"cmp"
	"time"

	"github.com/vectord/vectord/api"
)

// ClockTime is the time of a manual clock.
type ClockTime struct {
	Now api.Timestamp `json:"now"`
}

// SettleTimeout limits the real time of a request that moves a manual clock.
type SettleTimeout struct {
	TimeoutMS int64 `json:"timeout_ms,omitzero"` // 0: api.DefaultSettleMillis
}

// Timeout returns the limit.
func (t SettleTimeout) Timeout() time.Duration {
	return time.Duration(cmp.Or(t.TimeoutMS, api.DefaultSettleMillis)) * time.Millisecond
}

func (t SettleTimeout) check() error {
	return api.CheckRange("timeout_ms", t.TimeoutMS, 0, api.MaxSettleMillis)
}

// AdvanceClock is the body of POST /clock/advance.
type AdvanceClock struct {
	ByMS int64 `json:"by_ms,omitzero"`
	SettleTimeout
}

// Check returns an error unless both times are in their ranges.
func (b *AdvanceClock) Check() error {
	return cmp.Or(api.CheckRange("by_ms", b.ByMS, 0, api.MaxDelayMillis), b.check())
}

// CrashTest is the body of POST /clock/crash-test.
type CrashTest struct {
	api.CrashTest
	SettleTimeout
}

// Check returns an error unless the test and the timeout are valid.
func (b *CrashTest) Check() error { return cmp.Or(b.CrashTest.Check(), b.check()) }
