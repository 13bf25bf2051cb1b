package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// statusTimeout is how long vectord status waits for each response.
	statusTimeout = 10 * time.Second
	// statusNamesMax is how many collections or queues vectord status names.
	statusNamesMax = 5
	// statusWarningsMax is how many warnings it prints, unless it prints JSON.
	statusWarningsMax = 10
)

type statusCmd struct {
	JSON      bool `help:"Print one line of JSON instead." name:"json"`
	onceFlags `embed:""`
}

// Help is shown by status --help.
func (statusCmd) Help() string {
	return `The exit code is 1 if the server does not answer, refuses the key, or has an error, such as a full disk or a missing node.
Warnings, such as failed tasks, leave it at 0. With a token, the command shows only what the token may read. To compare the nodes
of a cluster, use vectord cluster doctor.`
}

// serverStatus is the result of vectord status.
type serverStatus struct {
	Healthy bool   `json:"healthy"`           // no warning is an error
	Console string `json:"console,omitempty"` // its URL; empty if the server shows none
	monitor.Overview
}

// Run prints the status.
func (c *statusCmd) Run(s *session, server *client.Client) error {
	address, err := url.Parse(c.URL)
	if err != nil {
		return err
	}
	address.User = nil // a proxy's password must not be printed

	status, err := readStatus(s.Ctx, server)
	if err != nil {
		return err
	}
	if _, local := localPath(c.URL); !local && getSoon(s.Ctx, server, "/dashboard/index.html", nil) == nil {
		status.Console = address.JoinPath("dashboard").String()
	}

	if c.JSON {
		err = listFlags{JSON: true}.listing(s).add(status)
	} else {
		err = status.print(s.Stdout, address.String())
	}
	if err != nil {
		return err
	}

	if !status.Healthy {
		return errors.New("the server is not healthy")
	}
	return nil
}

func readStatus(ctx context.Context, server *client.Client) (status serverStatus, err error) {
	// The probe also tells a token that may not see the cluster whether the node has a leader.
	probeErr := getSoon(ctx, server, "/servingz", nil)
	if probeErr != nil && client.StatusOf(probeErr) != http.StatusServiceUnavailable {
		return status, probeErr
	}

	status.Overview, err = readOverview(ctx, server)
	if err != nil {
		return status, errors.Join(probeErr, err)
	}

	if refused, ok := errors.AsType[*client.Error](probeErr); ok {
		notReady := monitor.Warning{Level: monitor.LevelError, Text: "The server is " + refused.Text + ".", Path: "/servingz"}
		status.Warnings = slices.Insert(status.Warnings, 0, notReady)
	}
	isError := func(w monitor.Warning) bool { return w.Level == monitor.LevelError }
	status.Healthy = !slices.ContainsFunc(status.Warnings, isError)
	return status, nil
}

// readOverview joins all pages of the overview.
func readOverview(ctx context.Context, server *client.Client) (all monitor.Overview, err error) {
	if err := getSoon(ctx, server, "/overview", &all); err != nil {
		return all, err
	}

	for offset := monitor.OverviewPage; offset < max(all.CollectionsTotal, all.QueuesTotal); offset += monitor.OverviewPage {
		var page monitor.Overview
		if err := getSoon(ctx, server, fmt.Sprint("/overview?offset=", offset), &page); err != nil {
			return all, err
		}

		all.Collections = append(all.Collections, page.Collections...)
		all.Queues = append(all.Queues, page.Queues...)
		for _, w := range page.Warnings {
			if !slices.Contains(all.Warnings, w) { // each page repeats those about the nodes
				all.Warnings = append(all.Warnings, w)
			}
		}
	}

	monitor.SortWarnings(all.Warnings)
	return all, nil
}

// getSoon sends a GET request, and waits at most statusTimeout.
func getSoon(ctx context.Context, server *client.Client, path string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	err := server.Do(ctx, http.MethodGet, path, nil, result)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the server has not answered within %v", statusTimeout)
	}
	return err
}

func (s *serverStatus) print(out io.Writer, address string) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(name, text string) {
		if text != "" {
			fmt.Fprintf(table, "%s\t%s\n", name, terminal.Printable(text))
		}
	}

	verdict := "is healthy"
	if !s.Healthy {
		verdict = "has problems"
	}
	fmt.Fprintf(table, "The server at %s %s.\n\n", address, verdict)

	if n := s.Node; n != nil {
		row("version", fmt.Sprintf("%s, started %s ago", n.Version, age(n.StartedAt)))
		row("usage", describeUsage(&n.Usage))
		if n.CheckpointUntil != 0 {
			row("checkpoint", fmt.Sprintf("from before the upgrade, for vectord rollback; kept until %s or a purge",
				n.CheckpointUntil.Time().UTC().Format(time.RFC3339)))
		}
	} else {
		row("access", "limited: this is only what the token may read")
	}
	if c := s.Cluster; c != nil {
		row("cluster", describeCluster(c))
	}
	row("collections", countAndName(s.Collections, func(c monitor.Collection) string { return c.Name }))
	row("contents", describeContents(s.Collections))
	row("queues", countAndName(s.Queues, func(q monitor.Queue) string { return q.Name }))
	row("tasks", describeCounts(taskCounts(s.Queues)))
	row("agents", describeCounts(s.Agents))
	row("console", s.Console)

	if len(s.Warnings) > 0 {
		fmt.Fprintln(table)
	}
	for _, w := range s.Warnings[:min(len(s.Warnings), statusWarningsMax)] {
		row(string(w.Level), w.Text)
	}
	if len(s.Warnings) > statusWarningsMax {
		fmt.Fprintln(table, "There are more; --json lists them.")
	}
	return table.Flush()
}

func describeUsage(u *monitor.Usage) string {
	text := fmt.Sprintf("%v of memory", byteSize(u.MemoryBytes))
	if u.MemoryLimitBytes > 0 {
		text += fmt.Sprintf(" (limit %v)", byteSize(u.MemoryLimitBytes))
	}
	if u.DiskCapacityBytes > 0 {
		text += fmt.Sprintf(", %v of disk free", byteSize(u.DiskFreeBytes))
	}
	return text
}

func describeCluster(c *monitor.Cluster) string {
	leader := "none leads"
	if c.Leader != 0 {
		leader = fmt.Sprintf("node %d leads", c.Leader)
	}
	return fmt.Sprintf("%d of %s up, %s", c.Alive, terminal.Counted(c.Nodes, "node"), leader)
}

// countAndName returns the number of items, and the names of the first ones.
func countAndName[T any](items []T, nameOf func(T) string) string {
	if len(items) == 0 {
		return "none"
	}

	var names []string
	for _, item := range items[:min(len(items), statusNamesMax)] {
		names = append(names, shorten(nameOf(item)))
	}
	if len(items) > statusNamesMax {
		names = append(names, "…")
	}
	return fmt.Sprintf("%d: %s", len(items), strings.Join(names, ", "))
}

func describeContents(collections []monitor.Collection) string {
	if len(collections) == 0 {
		return ""
	}

	var sum monitor.Collection
	for _, c := range collections {
		sum.Points += c.Points
		sum.Memories += c.Memories
		sum.Documents += c.Documents
		sum.Passages += c.Passages
	}

	var parts []string
	if sum.Memories == 1 {
		parts = append(parts, "1 memory")
	} else if sum.Memories > 1 {
		parts = append(parts, fmt.Sprintf("%d memories", sum.Memories))
	}
	if sum.Documents > 0 {
		parts = append(parts, terminal.Counted(sum.Documents, "document")+" with "+terminal.Counted(sum.Passages, "passage"))
	}

	text := terminal.Counted(sum.Points, "point")
	if len(parts) > 0 {
		text += ", among them " + strings.Join(parts, " and ")
	}
	return text
}

func taskCounts(queues []monitor.Queue) map[api.TaskStatus]int {
	counts := map[api.TaskStatus]int{}
	for _, q := range queues {
		for status, n := range q.Counts {
			counts[status] += n
		}
	}
	return counts
}

// describeCounts returns a text such as "2 queued, 1 failed". It leaves out counts of 0.
func describeCounts[Status cmp.Ordered](counts map[Status]int) string {
	var parts []string
	for _, status := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[status]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %v", n, status))
		}
	}
	return strings.Join(parts, ", ")
}
