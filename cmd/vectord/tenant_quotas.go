package main

import (
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
)

type tenantListCmd struct {
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints a row for each tenant.
func (c *tenantListCmd) Run(s *session, server *client.Client) error {
	list := c.listing(s, "TENANT", "POINTS", "BYTES", "WAITING TASKS", "STATES")
	for after := new(""); after != nil; {
		page, err := server.Tenants(s.Ctx, *after)
		if err != nil {
			return err
		}

		for _, t := range page.Tenants {
			points := ofQuota[int64](t.Usage.Points, t.Quota.Points)
			bytes := ofQuota[byteSize](t.Usage.Bytes, t.Quota.Bytes)
			tasks := ofQuota[int64](t.Usage.WaitingTasks, t.Quota.WaitingTasks)
			if err := list.add(t, t.Name, points, bytes, tasks, t.Usage.States); err != nil {
				return err
			}
		}
		after = page.NextAfter
	}
	return list.end("no tenants")
}

// ofQuota returns a text such as "12 of 100", with both numbers formatted as a T.
func ofQuota[T ~int64](used int64, limit *int64) string {
	if limit == nil {
		return fmt.Sprint(T(used))
	}
	return fmt.Sprint(T(used), " of ", T(*limit))
}

type tenantQuotaCmd struct {
	Name         *string   `arg:"" optional:"" help:"The tenant. Without it, the quota applies to each tenant." placeholder:"TENANT"`
	Points       *int64    `help:"Points, memories and passages in all collections." placeholder:"N" xor:"points"`
	Bytes        *byteSize `help:"Size of their payloads and vectors, such as 2GiB." placeholder:"SIZE" xor:"bytes"`
	WaitingTasks *int64    `help:"Tasks that wait in all queues." placeholder:"N" xor:"tasks"`
	None         bool      `help:"Remove the quota." xor:"points,bytes,tasks"`
	serverFlags  `embed:""`
}

// Help is shown by tenant quota --help.
func (tenantQuotaCmd) Help() string {
	return `Replaces the whole quota. If a tenant's own quota lacks a limit, that of all tenants applies. A lower quota deletes nothing.

    vectord tenant quota --points 100000 --bytes 1GiB --waiting-tasks 1000
    vectord tenant quota acme --points 5000000 --bytes 50GiB`
}

// Run sets the quota.
func (c *tenantQuotaCmd) Run(s *session, server *client.Client) error {
	quota := api.Quota{Points: c.Points, Bytes: (*int64)(c.Bytes), WaitingTasks: c.WaitingTasks}
	if quota == (api.Quota{}) && !c.None {
		return errors.New("give --points, --bytes, --waiting-tasks or --none; vectord tenant list shows the quotas")
	}

	name, whose := "", "all tenants"
	if c.Name != nil { // an empty one must not mean all
		if err := api.CheckTenant(*c.Name); err != nil {
			return err
		}
		name, whose = *c.Name, fmt.Sprintf("tenant %q", *c.Name)
	}
	if err := server.SetQuota(s.Ctx, name, quota); err != nil {
		return err
	}

	done := "set"
	if c.None {
		done = "removed"
	}
	_, err := fmt.Fprintf(s.Stdout, "the quota of %s is %s\n", whose, done)
	return err
}
