// Package monitoring tests the alerts and dashboards in this folder. test/crash lets a real
// Prometheus use them.
package monitoring

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// names returns the first submatches of a pattern in a text.
func names(text, pattern string) map[string]bool {
	found := map[string]bool{}
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found[match[1]] = true
	}
	return found
}

// dashboards returns the files of all dashboards.
func dashboards(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("*.json")
	if err != nil || len(files) == 0 {
		t.Fatal("no dashboards", err)
	}
	return files
}

// compare fails the test for each of the names that the set there does not contain. The texts what
// and where describe the two sets in the failure.
func compare(t *testing.T, what string, names map[string]bool, where string, there map[string]bool) {
	t.Helper()
	if len(names) == 0 {
		t.Errorf("found no %s", what)
	}
	for name := range names {
		if !there[name] {
			t.Errorf("%s %s is not in %s", what, name, where)
		}
	}
}

// TestMetricsExist compares the metrics in alerts and dashboards with docs/reference/metrics.md,
// which TestMetricsPage in cmd/vectord compares with the server.
func TestMetricsExist(t *testing.T) {
	documented := names(read(t, "../../docs/reference/metrics.md"), "(?m)^\\| `(vectord_\\w+)`")
	for _, file := range append(dashboards(t), "alerts.yaml", "alerts_test.yaml") {
		used := names(read(t, file), `\b(vectord_\w+?)(?:_bucket|_sum|_count)?\b`)
		compare(t, file+":", used, "docs/reference/metrics.md", documented)
	}
}

// TestRunbook checks that each alert has an entry in the runbook and a test of its rule, that a
// real server triggers it in test/crash, and that there are no entries for other alerts.
func TestRunbook(t *testing.T) {
	alerts := names(read(t, "alerts.yaml"), `(?m)^ +- alert: (\w+)$`)
	entries := names(read(t, "../../docs/operations/runbook.md"), `(?m)^### (Vectord\w+)$`)
	tested := names(read(t, "alerts_test.yaml"), `(?m)^ +- alertname: (\w+)$`)
	compare(t, "alert", alerts, "docs/operations/runbook.md", entries)
	compare(t, "alert", alerts, "alerts_test.yaml", tested)
	compare(t, "runbook entry", entries, "alerts.yaml", alerts)
	triggered := names(read(t, "../../test/crash/monitoring_test.go"), `waitForAlert\("(\w+)"\)`)
	compare(t, "alert", alerts, "test/crash/monitoring_test.go", triggered)
	links := names(read(t, "alerts.yaml"), `(?m)runbook_url: \S*docs/operations/runbook.md#(\w+)$`)
	for alert := range alerts {
		if !links[strings.ToLower(alert)] {
			t.Errorf("alert %s has no link to its entry in the runbook", alert)
		}
	}
}

// promtool runs Prometheus' tool for rules, or skips the test if it is not installed.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	binary, err := exec.LookPath("promtool")
	if err != nil {
		binary, err = exec.LookPath("../../.cache/prometheus/usr/bin/promtool") // from tools/test-clients install
	}
	if err != nil {
		t.Skip("promtool is not installed; Debian: apt-get install prometheus")
	}
	if out, err := exec.Command(binary, args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// TestRules runs the tests in alerts_test.yaml.
func TestRules(t *testing.T) {
	promtool(t, "check", "rules", "alerts.yaml")
	promtool(t, "test", "rules", "alerts_test.yaml")
}

// strict is a part of a dashboard in Grafana's published schema. Its method refuses unknown fields,
// missing ones and wrong types.
type strict interface{ UnmarshalJSONStrict(raw []byte) error }

// TestDashboardsFitGrafana compares the dashboards with the schema that Grafana publishes.
func TestDashboardsFitGrafana(t *testing.T) {
	for _, file := range dashboards(t) {
		check := func(what string, part strict, text []byte) {
			t.Helper()
			// The schema's code returns an empty list of errors if there are none.
			if err := part.UnmarshalJSONStrict(text); err != nil && err.Error() != "" {
				t.Errorf("%s, %s: %v", file, what, err)
			}
		}
		text := []byte(read(t, file))
		var whole dashboard.Dashboard //nolint:staticcheck // every version of Grafana imports the old schema
		check("dashboard", &whole, text)
		if err := whole.Validate(); err != nil {
			t.Errorf("%s: %v", file, err)
		}
		var parts struct { // what the schema leaves to the kind of panel and to the data source
			Panels []struct {
				Type, Title string
				Options     json.RawMessage
				FieldConfig struct {
					Defaults struct{ Custom json.RawMessage }
				}
				Targets []json.RawMessage
			}
		}
		if err := json.Unmarshal(text, &parts); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		for _, panel := range parts.Panels {
			switch panel.Type {
			case "row":
			case "stat":
				check(panel.Title, new(stat.Options), panel.Options)
			case "timeseries":
				check(panel.Title, new(timeseries.Options), panel.Options)
				check(panel.Title, new(timeseries.FieldConfig), panel.FieldConfig.Defaults.Custom)
			default:
				t.Errorf("%s, %s: this test does not know panels of type %q", file, panel.Title, panel.Type)
			}
			for _, target := range panel.Targets {
				check(panel.Title, new(prometheus.Dataquery), target)
			}
		}
	}
}

// TestDashboards checks that dashboards only use variables that they define. Grafana shows empty
// panels otherwise.
func TestDashboards(t *testing.T) {
	for _, file := range dashboards(t) {
		text := read(t, file)
		var d struct {
			Templating struct{ List []struct{ Name string } }
		}
		if err := json.Unmarshal([]byte(text), &d); err != nil {
			t.Errorf("%s: %v", file, err)
		}
		defined := map[string]bool{"__rate_interval": true, "__all": true}
		for _, variable := range d.Templating.List {
			defined[variable.Name] = true
		}
		compare(t, file+": variable", names(text, `\$\{?(\w+)`), "the dashboard", defined)
	}
}
