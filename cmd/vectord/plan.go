package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/cmd/vectord/internal/plan"
)

type planCmd struct {
	Points       count    `help:"Number of points, such as 500000, 200K or 10M." required:"" placeholder:"N"`
	Dim          int      `help:"Dimension of their vectors." required:"" placeholder:"D"`
	Payload      byteSize `help:"Average size of a payload as JSON." default:"0B" placeholder:"SIZE"`
	Replicas     int      `help:"Copies of each point, on different servers." default:"1"`
	Searches     float64  `help:"Searches per second." default:"0"`
	ServerMemory byteSize `help:"Largest memory that a server may have; default: each server keeps all points." placeholder:"SIZE"`
	codecFlags   `embed:""`
	JSON         bool `help:"Print one line of JSON instead of a table." name:"json"`
}

// Help is shown by plan --help.
func (planCmd) Help() string {
	return `Examples:

    vectord plan --points 10M --dim 768 --replicas 3
    vectord plan --points 100M --dim 1024 --payload 1KB --replicas 2 --server-memory 64GiB

The sizes of the index and of the data are accurate to 15 %, without payload indexes. The sizes of the machine add reserves. The number of cores is a cautious estimate.`
}

// Run prints what the points need.
func (c *planCmd) Run(s *session) error {
	w := plan.Workload{Points: int64(c.Points), Dim: c.Dim, Codec: c.Codec, PayloadBytes: int(c.Payload),
		Replicas: c.Replicas, Searches: c.Searches, ServerMemory: int64(c.ServerMemory)}
	if c.Codec == api.CodecProduct {
		var err error
		if w.Compression, err = strconv.Atoi(strings.TrimPrefix(c.Compression, "x")); err != nil {
			return fmt.Errorf("--compression: %w", err)
		}
	}
	needs, err := plan.Compute(w)
	if err != nil {
		return err
	}
	return printReport(s.Stdout, c.JSON, needs, func(out io.Writer) error { return writePlan(out, needs) })
}

func writePlan(out io.Writer, n plan.Needs) error {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(what, value, why string, args ...any) {
		fmt.Fprintf(t, "%s\t%s\t%s\n", what, value, fmt.Sprintf(why, args...))
	}
	size := func(bytes int64) string { return byteSize(bytes).String() }
	fewer := ""
	if n.ServersMin < n.Servers {
		fewer = fmt.Sprintf("; %d would do with the codes on disk", n.ServersMin)
	}
	row("Servers", strconv.Itoa(n.Servers), "each with %d points%s", n.Points, fewer)
	row("Memory", size(n.Memory), "with --memory-limit %d MiB; the index takes %s", n.MemoryLimit>>20, size(n.Index))
	row("At least", size(n.MemoryMin), "with --memory-limit %d MiB; then %s of codes are on disk, and searches wait for it",
		n.MemoryLimitMin>>20, size(n.Codes))
	row("Disk", size(n.Disk), "points take %s and saved graphs %s; the rest is for logs and a second copy", size(n.Data),
		size(n.SavedGraph))
	row("Cores", strconv.Itoa(n.Cores), "more make the index grow faster")
	return t.Flush()
}

// count is a number of points, such as 10M.
type count int64

// UnmarshalText parses a decimal number that may end with K, M, or G or B for billions, in either
// case.
func (c *count) UnmarshalText(text []byte) error {
	digits, factor := strings.ToUpper(string(text)), 1.0
	for suffix, value := range map[string]float64{"K": 1e3, "M": 1e6, "G": 1e9, "B": 1e9} {
		if before, ok := strings.CutSuffix(digits, suffix); ok {
			digits, factor = before, value
			break
		}
	}
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || !(n > 0 && n*factor <= plan.PointsMax) {
		return fmt.Errorf("%q is not a number of points, expected one such as 500000, 200K or 10M", text)
	}
	*c = count(n * factor)
	return nil
}
