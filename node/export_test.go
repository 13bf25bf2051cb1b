package node

import "time"

// SetMachineClock lets the tests of package node_test choose the time of a node.
func (c *Config) SetMachineClock(now func() time.Time) { c.machineClock = now }
