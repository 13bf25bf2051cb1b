package flags

import "github.com/prometheus/client_golang/prometheus"

var rolledBack = prometheus.NewDesc("vectord_flag_rolled_back",
	"1 for each feature flag that a guard has rolled back, until its next round.", []string{"flag"}, nil)

// collector exports which flags are rolled back. Every node knows them, also after a restart.
type collector struct{ set *Set }

// Describe implements prometheus.Collector.
func (collector) Describe(descs chan<- *prometheus.Desc) { descs <- rolledBack }

// Collect implements prometheus.Collector.
func (c collector) Collect(values chan<- prometheus.Metric) {
	for _, flag := range c.set.All() {
		if flag.Info.Returned != "" {
			values <- prometheus.MustNewConstMetric(rolledBack, prometheus.GaugeValue, 1, flag.Info.Name)
		}
	}
}
