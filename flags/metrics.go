package flags

import (
	"context"
	"encoding/json"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// A guard can also compare one of vectord's own metrics. Then every node reads its value of the
// metric several times in each window, and sends this value to the leader like an outcome.

const (
	ownMetricPrefix = "vectord_"

	// readingsPerWindow is how often each node reads a metric in a window.
	readingsPerWindow = api.MinFlagWindowSeconds
)

// series selects time series of a metric. Without labels, it selects all time series of the metric.
type series struct {
	name   string
	labels map[string]string
}

var (
	seriesSyntax = regexp.MustCompile(`^(\w+)(?:\{((?:\w+="[^"]*",?)*)\})?$`)
	labelSyntax  = regexp.MustCompile(`(\w+)="([^"]*)"`)

	// A prometheus.Desc shows its name and its labels only as a text.
	descSyntax      = regexp.MustCompile(`^Desc{fqName: "(\w+)", .*, constLabels: {(.*)}, variableLabels: {(.*)}}$`)
	descLabelSyntax = regexp.MustCompile(`(\w+)(?:="[^"]*")?`)
)

// parseSeries reads a selector such as vectord_http_requests_total{code="500"}. It returns nil if
// the metric is not one of vectord's own.
func parseSeries(text string) (*series, error) {
	if !strings.HasPrefix(text, ownMetricPrefix) {
		return nil, nil
	}
	parts := seriesSyntax.FindStringSubmatch(text)
	if parts == nil {
		return nil, api.Errorf(api.KindUnprocessable,
			`guards: metric %.80q must be a name, or have the form name{label="value"}`, text)
	}
	s := &series{parts[1], map[string]string{}}
	for _, label := range labelSyntax.FindAllStringSubmatch(parts[2], -1) {
		s.labels[label[1]] = label[2]
	}
	return s, nil
}

// checkSeries returns an error if a guard names a metric or a label that this server does not have.
// Such a guard would never act.
func (s *Set) checkSeries(f *Flag) error {
	for i, selected := range f.series {
		if selected == nil {
			continue
		}
		labels := labelsOf(s.metrics, selected.name)
		if labels == nil {
			return api.Errorf(api.KindUnprocessable, "guards[%d].metric: this server has no metric %.80q", i, selected.name)
		}
		for label := range selected.labels {
			if !labels[label] {
				return api.Errorf(api.KindUnprocessable, "guards[%d].metric: %s has no label %.80q", i, selected.name, label)
			}
		}
	}
	return nil
}

// labelsOf returns the names of a metric's labels, or nil if there is no such metric. Unlike
// Registry.Gather, it also finds counters that have not counted anything yet.
func labelsOf(metrics *prometheus.Registry, name string) (labels map[string]bool) {
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		service.Do(nil, func() { metrics.Describe(descs) })
	}()
	for desc := range descs {
		parts := descSyntax.FindStringSubmatch(desc.String())
		if parts == nil || parts[1] != name {
			continue
		}
		if labels == nil {
			labels = map[string]bool{}
		}
		for _, label := range descLabelSyntax.FindAllStringSubmatch(parts[2]+","+parts[3], -1) {
			labels[label[1]] = true
		}
	}
	return labels
}

func (s *series) matches(m *dto.Metric) bool {
	found := 0
	for _, label := range m.GetLabel() {
		if want, ok := s.labels[label.GetName()]; ok && want == label.GetValue() {
			found++
		}
	}
	return found == len(s.labels)
}

// reading is the value of a metric at some time. For a counter or a gauge, sum is the value and
// count is 0.
type reading struct {
	at    api.Timestamp
	kind  dto.MetricType
	count uint64
	sum   float64
}

// read adds up the selected series. The result ok is false if there are none. Counters are an
// exception: a missing counter counts as 0, because many counters appear only with their first
// event.
func (s *series) read(families []*dto.MetricFamily, now api.Timestamp) (r reading, ok bool) {
	r.at, ok = now, strings.HasSuffix(s.name, "_total")
	for _, family := range families {
		if family.GetName() != s.name {
			continue
		}
		r.kind = family.GetType()
		for _, m := range family.GetMetric() {
			if s.matches(m) {
				ok = true
				r.count += m.GetHistogram().GetSampleCount()
				r.sum += m.GetHistogram().GetSampleSum() + m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return r, ok
}

// since returns what happened since an earlier reading, in the form of outcomes: the value of a
// gauge, the increase of a counter per second, or the observations of a histogram.
func (r *reading) since(earlier *reading) total {
	switch {
	case r.kind == dto.MetricType_GAUGE:
		return total{Count: 1, Sum: r.sum}
	case earlier == nil:
		return total{}
	case r.kind == dto.MetricType_HISTOGRAM:
		return total{Count: int(r.count - earlier.count), Sum: r.sum - earlier.sum}
	}
	seconds := (time.Duration(r.at-earlier.at) * time.Millisecond).Seconds()
	return total{Count: 1, Sum: max(r.sum-earlier.sum, 0) / seconds}
}

// meter reads the metrics of this node for guards. Only one goroutine may use it.
type meter struct {
	metrics prometheus.Gatherer
	last    map[guardKey]*reading
}

type guardKey struct {
	flag, metric string
	number       int // index of the guard, because several guards may have the same metric
}

// measured is what a node sends to the leader: outcomes of one metric.
type measured struct {
	Flag    string `json:"flag"`
	Variant string `json:"variant,omitempty"` // "": the outcomes are of no particular variant
	Metric  string `json:"metric"`
	Total   total  `json:"total"`
}

// read returns new measurements for the guards whose next measurement is due.
func (m *meter) read(flags []*Flag, now api.Timestamp) (due []measured, err error) {
	var families []*dto.MetricFamily
	last := map[guardKey]*reading{}
	for _, flag := range flags {
		for i, s := range flag.series {
			if s == nil || !guarded(&flag.Info) {
				continue
			}
			guard := &flag.Info.Flag.Guards[i]
			key := guardKey{flag.Info.Name, guard.Metric, i}
			last[key] = m.last[key]
			interval := api.Timestamp(1000 * guard.WindowSeconds / readingsPerWindow)
			if last[key] != nil && now-last[key].at < interval {
				continue
			}
			if families == nil {
				if families, err = m.metrics.Gather(); err != nil {
					return nil, err
				}
			}
			r, ok := s.read(families, now)
			if sum := r.since(last[key]); ok && sum.Count > 0 {
				due = append(due, measured{Flag: flag.Info.Name, Metric: guard.Metric, Total: sum})
			}
			last[key] = &r
		}
	}
	m.last = last
	return due, nil
}

// measure reads the metrics that guards need. It passes them to the leader, together with the
// outcomes of tasks and searches that this node has counted.
func (m *Manager) measure(ctx context.Context, mt *meter, o *RunOptions) error {
	due, err := mt.read(m.All(), m.store.Now())
	if due = append(due, m.own.take()...); err != nil || len(due) == 0 {
		return err
	}
	body, err := json.Marshal(due)
	if err != nil {
		return err
	}
	if o.Leading() {
		return m.Measured(ctx, body)
	}
	return o.ToLeader(ctx, body)
}

// Measured reads outcomes from a message and stores them. The message comes from another node (see
// RunOptions.ToLeader) or from the leader itself. Measured works only on the leader.
func (m *Manager) Measured(ctx context.Context, body []byte) error {
	var due []measured
	if err := json.Unmarshal(body, &due); err != nil {
		return api.Errorf(api.KindInvalid, "malformed metrics: %v", err)
	}
	byFlag := map[string]map[outcomeKind]total{} // so that both sides of a comparison are stored together
	for _, d := range due {
		if byFlag[d.Flag] == nil {
			byFlag[d.Flag] = map[outcomeKind]total{}
		}
		kind := outcomeKind{d.Variant, d.Metric}
		byFlag[d.Flag][kind] = byFlag[d.Flag][kind].plus(d.Total)
	}
	for flag, totals := range byFlag {
		if err := m.reports.add(ctx, flag, totals, m.record); err != nil && api.CodeOf(err) != api.CodeFlagNotFound {
			return err
		}
	}
	return nil
}
