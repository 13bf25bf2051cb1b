package scheduler

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
)

// TeamLabel is the label that tells apart the metrics of several Schedulers in one registry. Each
// Scheduler registers with its own value.
const TeamLabel = "team"

// Activity returns how busy the Scheduler is.
func (s *Scheduler) Activity() Activity {
	s.state.Lock()
	defer s.state.Unlock()
	a := s.state.metrics.activity
	for _, q := range s.state.queues {
		a.Waiting += q.waiting()
		a.Running += q.counts[api.TaskRunning]
	}
	return a
}

func (s *Scheduler) gauges() gauges {
	s.state.Lock()
	defer s.state.Unlock()
	g, now := gauges{agents: map[api.AgentStatus]int{}}, s.now()
	for _, q := range s.state.queues {
		if len(g.queues) < gaugedQueuesMax {
			usage, _ := q.letterUsage(s.state.store.Reader) // the sweeper logs the error
			g.queues = append(g.queues, queueGauges{name: q.name, counts: q.counts, oldestMillis: s.oldestMillis(q, now),
				letters: usage})
		}
	}
	for _, a := range s.state.agents {
		g.agents[a.status(now)]++
		if len(a.held) > a.config.Capacity {
			g.overbooked++
		}
	}
	g.states, g.stateBytes = s.state.shared.Size()
	g.messages, g.messageBytes, g.messageAgeMillis = s.state.outbox.Size(now)
	return g
}

// metrics counts events. The state's lock guards activity.
type metrics struct {
	submitted  prometheus.Counter
	terminal   *prometheus.CounterVec
	completed  prometheus.Counter // the most frequent counter in terminal; looking it up each time is slow
	assignment prometheus.Histogram
	messages   *prometheus.CounterVec
	// leasesExpired counts attempts whose agent did not extend its lease.
	leasesExpired prometheus.Counter
	// lettersDropped counts dead letters that have exceeded a limit.
	lettersDropped prometheus.Counter
	activity       Activity // only the totals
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
	queueLetterShare = prometheus.NewDesc("vectord_queue_dead_letters_fill_ratio",
		"Share of their limit that the dead letters of a queue or of its fullest tenant take.", []string{"queue"}, nil)
	queueOldest = prometheus.NewDesc("vectord_queue_oldest_seconds",
		"How long the oldest queued task has waited for an agent.", []string{"queue"}, nil)
	agentCount = prometheus.NewDesc("vectord_agents", "Registered agents.", []string{"status"}, nil)
	stateCount = prometheus.NewDesc("vectord_states", "Shared states.", nil, nil)
	stateBytes = prometheus.NewDesc("vectord_states_memory_bytes",
		"Values of shared states that are in memory.", nil, nil)
	messageCount = prometheus.NewDesc("vectord_intents",
		"Writes of completed tasks that wait for delivery to another log.", nil, nil)
	messageBytes = prometheus.NewDesc("vectord_intents_bytes", "Size of these writes.", nil, nil)
	messageAge   = prometheus.NewDesc("vectord_intents_oldest_seconds",
		"Age of the oldest of these writes.", nil, nil)
	overbooked = prometheus.NewDesc("vectord_agents_overbooked",
		"Agents with more tasks than their capacity. More than 0 means a bug in the server.", nil, nil)
)

// gaugedQueuesMax is the maximum number of queues that have their own task metrics.
const gaugedQueuesMax = 1_000

func newMetrics() *metrics {
	m := &metrics{
		submitted: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_tasks_submitted_total",
			Help: "Tasks that were accepted."}),
		terminal: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_tasks_ended_total",
			Help: "Tasks that ended, by status and reason."},
			[]string{"status", "reason"}),
		assignment: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "vectord_task_assignment_seconds",
			Help:    "Time from when a task was queued until it was chosen for an agent.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 10)}),
		messages: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "vectord_intents_ended_total",
			Help: "Writes of completed tasks that this node has delivered to other logs, or that were lost with their collections."},
			[]string{"outcome"}),
		leasesExpired: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_leases_expired_total",
			Help: "Leases that ended because the agent did not extend them."}),
		lettersDropped: prometheus.NewCounter(prometheus.CounterOpts{Name: "vectord_dead_letters_dropped_total",
			Help: "Dead letters that were left to expire because they exceeded a limit."}),
	}
	m.completed = m.terminal.WithLabelValues(api.TaskCompleted.String(), "")
	return m
}

// register registers the metrics, unless r is nil. Each scrape calls read.
func (m *metrics) register(r prometheus.Registerer, read func() gauges) {
	if r != nil {
		r.MustRegister(m.submitted, m.terminal, m.assignment, m.messages, m.leasesExpired, m.lettersDropped, gaugeCollector(read))
	}
}

// serverReasons are the error codes that the server itself gives. Agents may use any number of
// other codes, too many for a label.
var serverReasons = map[string]bool{
	api.ErrorLeaseExpired:      true,
	api.ErrorTimeout:           true,
	api.ErrorDeadline:          true,
	api.ErrorAgentDied:         true,
	api.ErrorTooManyReleases:   true,
	api.ErrorTooManyQuestions:  true,
	api.ErrorEvicted:           true,
	api.ErrorNoEligibleAgent:   true,
	api.ErrorDelegatedTooOften: true,
	api.ErrorDependencyFailed:  true,
	api.ErrorQueueDeleted:      true}

// leaseExpired counts a lease that its agent did not extend.
func (m *metrics) leaseExpired() { m.leasesExpired.Inc() }

// accepted counts a new task.
func (m *metrics) accepted() {
	m.submitted.Inc()
	m.activity.Submitted++
}

// ended counts a task that has ended. The failure may be nil.
func (m *metrics) ended(status api.TaskStatus, failure *api.TaskError) {
	switch status {
	case api.TaskCompleted:
		m.activity.Completed++
		m.completed.Inc()
		return
	case api.TaskFailed:
		m.activity.Failed++
	}
	reason := ""
	if status == api.TaskFailed && failure != nil {
		if reason = failure.Code; !serverReasons[reason] {
			reason = "agent"
		}
	}
	m.terminal.WithLabelValues(status.String(), reason).Inc()
}

// delivered counts outbox messages that have left the outbox.
func (m *metrics) delivered(delivered, lost int) {
	m.messages.WithLabelValues("delivered").Add(float64(delivered))
	m.messages.WithLabelValues("lost").Add(float64(lost))
}

// assigned records how long a task has waited for an agent.
func (m *metrics) assigned(millis int64) { m.assignment.Observe(float64(millis) / 1000) }

// gauges is the current state of a scheduler.
type gauges struct {
	queues                 []queueGauges // at most gaugedQueuesMax
	agents                 map[api.AgentStatus]int
	overbooked             int // agents with more tasks than their capacity
	states, stateBytes     int
	messages, messageBytes int
	messageAgeMillis       int64
}

// queueGauges is the current state of a queue.
type queueGauges struct {
	name         string
	counts       counts
	oldestMillis int64
	letters      letterUsage
}

// gaugeCollector exports the gauges that it returns.
type gaugeCollector func() gauges

// Describe implements prometheus.Collector.
func (gaugeCollector) Describe(descs chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		queueTasks, queueDeadLetters, queueLetterShare, queueOldest, agentCount, stateCount, stateBytes, overbooked,
		messageCount, messageBytes, messageAge} {
		descs <- d
	}
}

// Collect implements prometheus.Collector.
func (c gaugeCollector) Collect(values chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value int, labels ...string) {
		values <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	g := c()
	for _, q := range g.queues {
		for status := api.TaskScheduled; !status.Terminal(); status++ {
			gauge(queueTasks, q.counts[status], q.name, status.String())
		}
		gauge(queueDeadLetters, q.counts[api.TaskFailed], q.name)
		share, _ := q.letters.share()
		values <- prometheus.MustNewConstMetric(queueLetterShare, prometheus.GaugeValue, share, q.name)
		gauge(queueOldest, int(q.oldestMillis/1000), q.name)
	}
	for _, status := range []api.AgentStatus{api.AgentActive, api.AgentDraining, api.AgentOffline} {
		gauge(agentCount, g.agents[status], string(status))
	}
	gauge(overbooked, g.overbooked)
	gauge(stateCount, g.states)
	gauge(stateBytes, g.stateBytes)
	gauge(messageCount, g.messages)
	gauge(messageBytes, g.messageBytes)
	gauge(messageAge, int(g.messageAgeMillis/1000))
}
