// Package metrics exports the numbers of a scheduler to Prometheus.
package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
)

// Metrics counts events. Its owner must guard Accepted, Ended and Activity with one lock.
type Metrics struct {
	submitted  prometheus.Counter
	terminal   *prometheus.CounterVec
	completed  prometheus.Counter // the most frequent counter in terminal; looking it up each time is slow
	assignment prometheus.Histogram
	intents    *prometheus.CounterVec
	// leasesExpired counts attempts whose agent did not extend its lease.
	leasesExpired prometheus.Counter
	activity      Activity // only the totals
}

// Activity says how busy a scheduler is.
type Activity struct {
	Submitted, Completed, Failed uint64 // number of tasks since the start
	Waiting, Running             int    // number of tasks now
}

var (
	queueTasks = prometheus.NewDesc("vectord_queue_tasks",
		"Tasks that are not terminal.", []string{"queue", "status"}, nil)
	queueDeadLetters = prometheus.NewDesc("vectord_queue_dead_letters",
		"Failed tasks that can be queued again.", []string{"queue"}, nil)
	queueOldest = prometheus.NewDesc("vectord_queue_oldest_seconds",
		"How long the oldest queued task has waited for an agent.", []string{"queue"}, nil)
	agentCount = prometheus.NewDesc("vectord_agents", "Registered agents.", []string{"status"}, nil)
	stateCount = prometheus.NewDesc("vectord_states", "Shared states.", nil, nil)
	stateBytes = prometheus.NewDesc("vectord_states_memory_bytes",
		"Values of shared states that are in memory.", nil, nil)
	intentCount = prometheus.NewDesc("vectord_intents",
		"Writes of completed tasks that wait for delivery to another log.", nil, nil)
	intentBytes = prometheus.NewDesc("vectord_intents_bytes", "Size of these writes.", nil, nil)
	intentAge   = prometheus.NewDesc("vectord_intents_oldest_seconds",
		"Age of the oldest of these writes.", nil, nil)
	overbooked = prometheus.NewDesc("vectord_agents_overbooked",
		"Agents with more tasks than their capacity. More than 0 means a bug in the server.", nil, nil)
)

// QueuesMax is the maximum number of queues that have their own task metrics.
const QueuesMax = 1_000

// New registers the metrics, unless r is nil. Each scrape calls the function read.
func New(r prometheus.Registerer, read func() Gauges) *Metrics {
	m := &Metrics{
		submitted: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_tasks_submitted_total",
			Help: "Tasks that were accepted."}),
		terminal: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_tasks_ended_total",
			Help: "Tasks that ended, by status and reason."},
			[]string{"status", "reason"}),
		assignment: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "vectord_task_assignment_seconds",
			Help:    "Time from when a task was queued until it was chosen for an agent.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 10)}),
		intents: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_intents_ended_total",
			Help: "Writes of completed tasks that this node has delivered to other logs, or that were lost with their collections."},
			[]string{"outcome"}),
		leasesExpired: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_leases_expired_total",
			Help: "Leases that ended because the agent did not extend them."}),
	}
	m.completed = m.terminal.WithLabelValues(vectord.TaskCompleted.String(), "")
	if r != nil {
		r.MustRegister(m.submitted, m.terminal, m.assignment, m.intents, m.leasesExpired, collector(read))
	}
	return m
}

// reasons are the error codes that the server itself gives. Agents may use any number of other
// codes, too many for a label.
var reasons = map[string]bool{
	vectord.ErrorLeaseExpired:     true,
	vectord.ErrorTimeout:          true,
	vectord.ErrorDeadline:         true,
	vectord.ErrorAgentDied:        true,
	vectord.ErrorTooManyReleases:  true,
	vectord.ErrorTooManyQuestions: true,
	vectord.ErrorEvicted:          true,
	vectord.ErrorDependencyFailed: true,
	vectord.ErrorQueueDeleted:     true}

// Activity returns the totals. It leaves the numbers of waiting and running tasks to the caller.
func (m *Metrics) Activity() Activity { return m.activity }

// LeaseExpired counts a lease that its agent did not extend.
func (m *Metrics) LeaseExpired() { m.leasesExpired.Inc() }

// Accepted counts a new task.
func (m *Metrics) Accepted() {
	m.submitted.Inc()
	m.activity.Submitted++
}

// Ended counts a task that has ended. The failure may be nil.
func (m *Metrics) Ended(status vectord.TaskStatus, failure *vectord.TaskError) {
	switch status {
	case vectord.TaskCompleted:
		m.activity.Completed++
		m.completed.Inc()
		return
	case vectord.TaskFailed:
		m.activity.Failed++
	}
	reason := ""
	if status == vectord.TaskFailed && failure != nil {
		if reason = failure.Code; !reasons[reason] {
			reason = "agent"
		}
	}
	m.terminal.WithLabelValues(status.String(), reason).Inc()
}

// Delivered counts intents that have left the outbox.
func (m *Metrics) Delivered(delivered, lost int) {
	m.intents.WithLabelValues("delivered").Add(float64(delivered))
	m.intents.WithLabelValues("lost").Add(float64(lost))
}

// Assigned records how long a task has waited for an agent.
func (m *Metrics) Assigned(millis int64) { m.assignment.Observe(float64(millis) / 1000) }

// Gauges is the current state of a scheduler.
type Gauges struct {
	Queues               []Queue // at most QueuesMax
	Agents               map[vectord.AgentStatus]int
	Overbooked           int // agents with more tasks than their capacity
	States, StateBytes   int
	Intents, IntentBytes int
	IntentAgeMillis      int64
}

// Queue is the current state of a queue.
type Queue struct {
	Name         string
	Counts       [vectord.TaskCancelled + 1]int // tasks by status
	OldestMillis int64
}

// collector exports the gauges that it returns.
type collector func() Gauges

// Describe implements prometheus.Collector.
func (collector) Describe(descs chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		queueTasks, queueDeadLetters, queueOldest, agentCount, stateCount, stateBytes, overbooked, intentCount, intentBytes, intentAge} {
		descs <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(values chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value int, labels ...string) {
		values <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	g := c()
	for _, q := range g.Queues {
		for status := vectord.TaskScheduled; !status.Terminal(); status++ {
			gauge(queueTasks, q.Counts[status], q.Name, status.String())
		}
		gauge(queueDeadLetters, q.Counts[vectord.TaskFailed], q.Name)
		gauge(queueOldest, int(q.OldestMillis/1000), q.Name)
	}
	for _, status := range []vectord.AgentStatus{vectord.AgentActive, vectord.AgentDraining, vectord.AgentOffline} {
		gauge(agentCount, g.Agents[status], string(status))
	}
	gauge(overbooked, g.Overbooked)
	gauge(stateCount, g.States)
	gauge(stateBytes, g.StateBytes)
	gauge(intentCount, g.Intents)
	gauge(intentBytes, g.IntentBytes)
	gauge(intentAge, int(g.IntentAgeMillis/1000))
}
