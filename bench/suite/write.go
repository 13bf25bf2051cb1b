package suite

import (
	"bytes"
	_ "embed" // for the template of the page
	"fmt"
	"html/template"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/vectord/vectord/bench/plot"
)

// line is a row of the tables: a measure with everything as text.
type line struct {
	Part, Measure, Target, Result, Before, Verdict, Limit string
	// Share is the result as a percentage of the target, at most 100; 0 without a target.
	Share int
	Bad   bool
}

// The verdicts.
const (
	passed = "pass"
	failed = "fail"
	slower = "regression"
)

// lines returns a line for each measure and each part that failed. The report before may be nil.
func (r *Report) lines(before *Report) []line {
	changes := map[[2]string]Change{}
	if before != nil {
		for _, c := range r.Since(before) {
			changes[[2]string{c.Part, c.Measure}] = c
		}
	}
	var lines []line
	for i := range r.Parts {
		p := &r.Parts[i]
		if p.Error != "" {
			lines = append(lines, line{Part: p.Name, Measure: p.Error, Verdict: failed, Bad: true})
		}
		for j := range p.Measures {
			m := &p.Measures[j]
			l := line{Part: p.Name, Measure: m.Name, Result: strings.TrimSpace(number(m.Median()) + " " + m.Unit), Limit: p.Limit}
			if len(m.Without) > 0 {
				without := median(m.Without)
				l.Result = fmt.Sprintf("%s → %s (%.1f×)", number(without), l.Result, m.Median()/without)
			}
			if m.Target != nil {
				l.target(m)
			}
			if c, ok := changes[[2]string{p.Name, m.Name}]; ok {
				l.Before = number(c.Before)
				if c.Worse {
					l.Verdict, l.Bad = strings.TrimPrefix(l.Verdict+", "+slower, ", "), true
				}
			}
			lines = append(lines, l)
		}
	}
	return lines
}

func (l *line) target(m *Measure) {
	sign, share := "≤ ", m.Median()/(*m.Target)
	if m.More {
		sign = "≥ "
	}
	if !(share < 1) {
		share = 1
	}
	l.Target, l.Verdict, l.Share = sign+number(*m.Target), passed, int(100*share)
	if !m.Passed() {
		l.Verdict, l.Bad = failed, true
	}
}

// number writes a number with three significant digits. It rounds numbers from 100 on to integers
// and writes all their digits.
func number(x float64) string {
	if x == 0 || math.Abs(x) >= 100 {
		digits := strconv.FormatFloat(x, 'f', 0, 64)
		for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
			digits = digits[:i] + "," + digits[i:]
		}
		return digits
	}
	return strconv.FormatFloat(x, 'g', 3, 64)
}

func (r *Report) head() string {
	text := fmt.Sprintf("vectord %s on %s,\n%s", r.Version, r.Time.Format("2 January 2006"), r.Platform)
	if r.Processor != "" {
		text += " (" + r.Processor + ")"
	}
	return text + fmt.Sprintf(",\nmedians of %d, in %.0f min", r.Rounds, math.Ceil(r.Seconds/60))
}

// WriteMarkdown writes the report as Markdown: a table of the results with what limits each part.
// If the report before is not nil, the table also has the results of that earlier run.
func (r *Report) WriteMarkdown(w io.Writer, before *Report) error {
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s.\n\n| | Target | Result | |", r.head())
	if before != nil {
		b.WriteString(" Before |")
	}
	b.WriteString("\n|---|---|---|---|")
	if before != nil {
		b.WriteString("---|")
	}
	b.WriteByte('\n')
	cell := strings.NewReplacer("|", `\|`, "\n", " ")
	for _, l := range r.lines(before) {
		fmt.Fprintf(&b, "| %s: %s | %s | %s | %s |", l.Part, cell.Replace(l.Measure), l.Target, l.Result, l.Verdict)
		if before != nil {
			fmt.Fprintf(&b, " %s |", l.Before)
		}
		b.WriteByte('\n')
	}
	b.WriteString("\n| | What limits it |\n|---|---|\n")
	for i := range r.Parts {
		if p := &r.Parts[i]; p.Error == "" {
			fmt.Fprintf(&b, "| %s | %s |\n", p.Name, cell.Replace(p.Limit))
		}
	}
	for i := range r.Parts {
		if p := &r.Parts[i]; len(p.Curve) > 0 {
			fmt.Fprintf(&b, "\n![%s](%s)\n", p.plot().Title, p.PlotFile())
		}
	}
	_, err := w.Write(b.Bytes())
	return err
}

func (p *PartReport) plot() *plot.Plot {
	return plot.Recall(p.Name+": recall and queries per second", plot.Series{Points: p.Curve})
}

// PlotFile returns the name of the image to which the Markdown refers, if the part has a curve.
func (p *PartReport) PlotFile() string { return "bench-" + p.Name + ".svg" }

// WritePlot writes the image that PlotFile names.
func (p *PartReport) WritePlot(w io.Writer) error { return p.plot().WriteSVG(w) }

//go:embed page.html
var pageText string

var page = template.Must(template.New("page").Parse(pageText))

// WriteHTML writes the report as a page that needs no other file. The report before may be nil.
func (r *Report) WriteHTML(w io.Writer, before *Report) error {
	var plots []template.HTML
	for i := range r.Parts {
		p := &r.Parts[i]
		if len(p.Curve) == 0 {
			continue
		}
		var svg bytes.Buffer
		if err := p.WritePlot(&svg); err != nil {
			return err
		}
		plots = append(plots, template.HTML(svg.String())) //nolint:gosec // package plot escapes all texts
	}
	return page.Execute(w, struct {
		Head    string
		Compare bool
		Lines   []line
		Plots   []template.HTML
	}{r.head(), before != nil, r.lines(before), plots})
}
