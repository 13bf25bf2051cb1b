// Package helm tests the chart in this folder with the real Helm, and without Kubernetes.
package helm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	apiKey         = "the-key-of-clients"
	requiredValues = "secret: {apiKey: " + apiKey + ", cluster: the-secret-of-nodes}"
)

// These types have the fields of Kubernetes' objects that the tests read.
type (
	object struct {
		Kind       string
		Metadata   metadata
		StringData secretData
		Spec       struct {
			Replicas             int
			ServiceName          string
			Template             podTemplate
			VolumeClaimTemplates []struct{ Metadata metadata }
		}
	}
	metadata struct {
		Name        string
		Annotations map[string]string
	}
	secretData  map[string]string
	podTemplate struct {
		Metadata metadata
		Spec     struct {
			Containers []container
			Volumes    []struct {
				Name   string
				Secret struct{ SecretName string }
			}
		}
	}
	container struct {
		Command, Args                               []string
		Env                                         []variable
		VolumeMounts                                []struct{ Name, MountPath string }
		StartupProbe, ReadinessProbe, LivenessProbe probe
	}
	variable struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef struct {
				Name, Key string
				Optional  bool
			}
		}
	}
	probe struct {
		Exec    struct{ Command []string }
		HTTPGet struct{ Path, Scheme string }
	}
)

// tools has the paths of the programs that render and check the chart.
type tools struct{ helm, kubecheck string }

func newTools(t *testing.T) tools {
	testutil.Long(t)
	helm, err := exec.LookPath("helm")
	if err != nil {
		t.Skip("helm is not installed; conda-forge has it as kubernetes-helm")
	}

	kubecheck := filepath.Join(t.TempDir(), "kubecheck")
	_, err = run("", "go", "build", "-C", "kubecheck", "-o", kubecheck)
	testutil.Must(t, err)
	return tools{helm, kubecheck}
}

// run runs a command with an input, and returns its output.
func run(input string, command ...string) (string, error) {
	var problems bytes.Buffer
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &problems

	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", command, err, output, &problems)
	}
	return string(output), nil
}

// tryRender returns the chart's objects as lines of JSON, if Kubernetes' types accept them.
func (tools tools) tryRender(values string, flags ...string) (string, error) {
	manifests, err := run(values, append([]string{tools.helm, "template", "vectord", "./vectord", "--values", "-"}, flags...)...)
	if err != nil {
		return "", err
	}
	return run(manifests, tools.kubecheck)
}

func (tools tools) render(t *testing.T, values string, flags ...string) (objects []object) {
	t.Helper()
	lines, err := tools.tryRender(values, flags...)
	testutil.Must(t, err)

	for line := range strings.Lines(lines) {
		var o object
		testutil.Must(t, json.Unmarshal([]byte(line), &o))
		objects = append(objects, o)
	}
	return objects
}

func statefulSet(t *testing.T, objects []object) object {
	t.Helper()
	for _, o := range objects {
		if o.Kind == "StatefulSet" {
			return o
		}
	}
	t.Fatal("the chart has no StatefulSet")
	return object{}
}

func TestIntegrationValues(t *testing.T) {
	tools := newTools(t)
	accepts := func(values string) {
		t.Helper()
		testutil.Must(t, testutil.ErrOf(run(values, tools.helm, "lint", "--strict", "./vectord", "--values", "-")))
		tools.render(t, values)
	}
	accepts(requiredValues)
	accepts(allValues)
	accepts("{secret: {existing: keys}, model: {name: intfloat/e5-small-v2}, antiAffinity: none}")
	accepts(`{secret: {existing: keys}, replicas: 5, antiAffinity: soft, priorityClassName: high, nodeSelector: {disk: fast},
		tolerations: [{operator: Exists}], imagePullSecrets: [{name: registry}], persistence: {storageClass: fast},
		service: {type: LoadBalancer, annotations: {internal: "true"}}}`)

	refuses := func(values, want string) {
		t.Helper()
		if _, err := tools.tryRender(values); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
	refuses("{}", "secret.apiKey is required")
	refuses("secret: {apiKey: key}", "secret.cluster is required")
	refuses("secret: {apiKey: key, cluster: short}", "less than 16 characters")
	refuses("{secret: {existing: keys}, model: {name: m, url: 'http://models'}}", "model.dimensions")
	refuses("{secret: {existing: keys}, extraVolumeMounts: [{name: v, mountpath: /v}]}", "unknown field")
	refuses("{secret: {existing: keys}, extraEnv: [{name: LIMIT, value: 1}]}", "cannot unmarshal number")
}

// TestIntegrationSecretRestartsPods checks that the template of the pods changes with the secrets,
// and only then. Kubernetes restarts the pods after such a change.
func TestIntegrationSecretRestartsPods(t *testing.T) {
	tools := newTools(t)
	template := func(values string, flags ...string) string {
		t.Helper()
		return fmt.Sprint(statefulSet(t, tools.render(t, values, flags...)).Spec.Template)
	}

	before := template(requiredValues)
	if template(requiredValues) != before {
		t.Error("the same values restart the pods")
	}
	for _, key := range []string{"apiKey", "altApiKey", "cluster", "modelKey"} {
		if template(requiredValues, "--set", "secret."+key+"=a-new-and-long-value") == before {
			t.Errorf("a new secret.%s does not restart the pods", key)
		}
	}

	existing := func(key string) string {
		t.Helper()
		return template("secret: {existing: keys}", "--dry-run=server", "--disable-openapi-validation",
			"--namespace", "search", "--kubeconfig", serveSecret(t, key))
	}
	before = existing("old")
	if existing("old") != before {
		t.Error("an unchanged Secret restarts the pods")
	}
	if existing("new") == before {
		t.Error("a change of the existing Secret does not restart the pods")
	}
}

// serveSecret stands in for a Kubernetes that has only the Secret keys in the namespace search. It
// returns the path of a kubeconfig.
func serveSecret(t *testing.T, key string) string {
	type fields = map[string]any
	resources := func(version string, kinds ...string) fields {
		var list []fields
		for _, kind := range kinds {
			list = append(list, fields{"name": strings.ToLower(kind) + "s", "kind": kind, "namespaced": true})
		}
		return fields{"groupVersion": version, "resources": list}
	}
	group := func(name string) fields {
		return fields{"name": name, "versions": []fields{{"groupVersion": name + "/v1", "version": "v1"}}}
	}
	responses := map[string]fields{
		"/version":        {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
		"/api":            {"versions": []string{"v1"}},
		"/api/v1":         resources("v1", "Secret", "Service"),
		"/apis":           {"groups": []fields{group("apps"), group("policy")}},
		"/apis/apps/v1":   resources("apps/v1", "StatefulSet"),
		"/apis/policy/v1": resources("policy/v1", "PodDisruptionBudget"),

		"/api/v1/namespaces/search/secrets/keys": {"apiVersion": "v1", "kind": "Secret", "data": fields{"api-key": []byte(key)}},
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, ok := responses[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response) // Helm reports a missing response
	}))
	t.Cleanup(server.Close)

	path := filepath.Join(t.TempDir(), "kubeconfig")
	config := fmt.Sprintf("current-context: c\ncontexts: [{name: c, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: %q}}]\n",
		server.URL)
	testutil.Must(t, os.WriteFile(path, []byte(config), 0o600))
	return path
}
