package helm

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/test/testserver"
)

// These tests run the pods of the chart as processes: the real start-node and the real vectord,
// with the rendered arguments, variables, volumes and probes. Only paths and addresses differ.

// TestIntegrationPods starts a cluster with only the required values.
func TestIntegrationPods(t *testing.T) {
	r := newRelease(t, newTools(t), requiredValues, nil)
	r.start(t)

	r.pods[0].expect(t, "/collections", apiKey, http.StatusOK, "")
	r.pods[0].expect(t, "/collections", "", http.StatusUnauthorized, "")
}

const allValues = `
secret: {apiKey: ` + apiKey + `, altApiKey: the-other-key, modelKey: the-key-of-the-model}
tls: {secret: for-clients}
cluster: {certificateSecret: for-nodes}
model: {name: my-model, url: "http://127.0.0.1:1/v1/embeddings", dimensions: 8}
extraVolumes: [{name: reader, secret: {secretName: for-readers}}]
extraVolumeMounts: [{name: reader, mountPath: /etc/reader}]
extraArgs: [--read-only-api-key-file, /etc/reader/key]
extraEnv: [{name: VECTORD_LOG_FORMAT, value: json}]
podAnnotations: {team: search}
`

// TestIntegrationPodsWithTLS starts a cluster with certificates, a model and a further volume.
func TestIntegrationPodsWithTLS(t *testing.T) {
	tools := newTools(t)
	if runtime.GOOS != "linux" {
		t.Skip("only on Linux does SSL_CERT_DIR make vectord trust a certificate")
	}
	r := newRelease(t, tools, allValues, certificates(t))
	r.start(t)

	first := r.pods[0]
	first.expect(t, "/models", apiKey, http.StatusOK, `"my-model"`)
	first.expect(t, "/collections", "the-other-key", http.StatusOK, "")
	first.expect(t, "/collections", "the-key-of-readers", http.StatusOK, "")

	// Node 0 loses its volume. It must not begin a second cluster, even if it cannot ask the others.
	first.process.Kill()
	testutil.Must(t, os.RemoveAll(first.mounts["/data"]))
	var output bytes.Buffer
	distrustful, err := testserver.Launch(&output, append(slices.Clone(first.env), "SSL_CERT_DIR="+t.TempDir()), first.command...)
	testutil.Must(t, err)
	t.Cleanup(distrustful.Kill)
	testutil.Receive(t, "the node to give up", distrustful.Exited)
	if !strings.Contains(output.String(), "cannot be asked") {
		t.Errorf("got %q, want the reason why the node gave up", &output)
	}

	first.start(t)
	first.awaitProbes(t)
	first.expect(t, "/cluster/peers", apiKey, http.StatusOK, r.pods[1].forNodes)
}

// certificates returns the Secrets that allValues names.
func certificates(t *testing.T) map[string]secretData {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	read := func(path string) string {
		content, err := os.ReadFile(path)
		testutil.Must(t, err)
		return string(content)
	}

	cert, key := testutil.WriteCertificate(t, dir, "vectord")
	testutil.Must(t, transport.CreateAuthority(in("ca"), in("ca-key"), 0))
	testutil.Must(t, transport.CreateCertificate(in("ca"), in("ca-key"), in("node"), in("node-key"), "nodes", 0))
	return map[string]secretData{
		"for-clients": {"tls.crt": read(cert), "tls.key": read(key)},
		"for-nodes":   {"ca.crt": read(in("ca")), "tls.crt": read(in("node")), "tls.key": read(in("node-key"))},
		"for-readers": {"key": "the-key-of-readers"},
	}
}

// release is an installation of the chart.
type release struct {
	set     object                // the StatefulSet
	secrets map[string]secretData // by name
	pods    []*pod
}

type pod struct {
	container
	name                 string
	forClients, forNodes string            // addresses in place of the ports 6333 and 6336
	mounts               map[string]string // folders in place of the paths of volumes
	bin                  string            // folder of the script that stands in for vectord
	env, command         []string
	process              *testserver.Process
}

// newRelease renders the chart and prepares its pods. existing has the Secrets of the operator.
func newRelease(t *testing.T, tools tools, values string, existing map[string]secretData) *release {
	r := &release{secrets: map[string]secretData{}}
	maps.Copy(r.secrets, existing)
	objects := tools.render(t, values)
	for _, o := range objects {
		if o.Kind == "Secret" {
			r.secrets[o.Metadata.Name] = o.StringData
		}
	}
	r.set = statefulSet(t, objects)

	address := func() string { return strings.Replace(testutil.Address(t), "127.0.0.1", "localhost", 1) }
	for i := range r.set.Spec.Replicas {
		r.pods = append(r.pods, &pod{container: r.set.Spec.Template.Spec.Containers[0],
			name: fmt.Sprintf("%s-%d", r.set.Metadata.Name, i), forClients: address(), forNodes: address()})
	}

	program, err := testserver.Program(t.TempDir())
	testutil.Must(t, err)
	for _, p := range r.pods {
		r.mount(t, p)
		r.configure(t, p, program)
	}
	return r
}

// mount makes a folder for each volume of a pod.
func (r *release) mount(t *testing.T, p *pod) {
	volumes := map[string]secretData{}
	for _, claim := range r.set.Spec.VolumeClaimTemplates {
		volumes[claim.Metadata.Name] = nil
	}
	for _, v := range r.set.Spec.Template.Spec.Volumes {
		files, ok := r.secrets[v.Secret.SecretName]
		if !ok && v.Secret.SecretName != "" {
			t.Fatalf("volume %s: there is no Secret %s", v.Name, v.Secret.SecretName)
		}
		volumes[v.Name] = files
	}

	p.mounts = map[string]string{}
	for _, m := range p.VolumeMounts {
		files, ok := volumes[m.Name]
		if !ok {
			t.Fatalf("there is no volume %s", m.Name)
		}

		dir := t.TempDir()
		for name, content := range files {
			testutil.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
		p.mounts[m.MountPath] = dir
	}
}

// configure sets the command and the variables of a pod.
func (r *release) configure(t *testing.T, p *pod, program string) {
	pairs := []string{"0.0.0.0:6336", p.forNodes, "127.0.0.1:6333", p.forClients}
	for _, other := range r.pods {
		host := other.name + "." + r.set.Spec.ServiceName
		pairs = append(pairs, host+":6333", other.forClients, host+":6336", other.forNodes)
	}

	// start-node adds the ports itself, so a script replaces the addresses in vectord's arguments.
	var edits string
	for pair := range slices.Chunk(pairs, 2) {
		edits += fmt.Sprintf("s/%s/%s/g;", pair[0], pair[1])
	}
	script := fmt.Sprintf("#!/bin/sh\nfor a; do shift; set -- \"$@\" \"$(printf '%%s\\n' \"$a\" | sed '%s')\"; done\nexec '%s' \"$@\"\n",
		edits, program)
	p.bin = t.TempDir()
	testutil.Must(t, os.WriteFile(filepath.Join(p.bin, "vectord"), []byte(script), 0o700))

	for path, dir := range p.mounts {
		pairs = append(pairs, path, dir)
	}
	local := strings.NewReplacer(pairs...)

	// The image and the defaults of vectord come first.
	p.env = []string{"PATH=" + p.bin + ":" + os.Getenv("PATH"), "VECTORD_GRPC=127.0.0.1:0", "VECTORD_TCP=127.0.0.1:0"}
	defaults := []string{"VECTORD_DATA_DIR=/data", "VECTORD_HTTP=127.0.0.1:6333", "VECTORD_URL=http://127.0.0.1:6333"}
	for _, variable := range append(defaults, r.variables(t, p)...) {
		p.env = append(p.env, local.Replace(variable))
	}

	p.command = []string{filepath.Join("..", p.Command[0])}
	for _, arg := range slices.Concat(p.Command[1:], p.Args) {
		p.command = append(p.command, local.Replace(arg))
	}
}

// variables returns the variables of a pod as Kubernetes would set them.
func (r *release) variables(t *testing.T, p *pod) (env []string) {
	var earlier []string
	for _, v := range p.Env {
		value := strings.NewReplacer(earlier...).Replace(v.Value)
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			value = p.name
		}

		if ref := v.ValueFrom.SecretKeyRef; ref.Name != "" {
			var found bool
			value, found = r.secrets[ref.Name][ref.Key]
			if !found && !ref.Optional {
				t.Fatalf("%s: Secret %s has no key %s", v.Name, ref.Name, ref.Key)
			}
			if !found {
				continue
			}
		}

		earlier = append(earlier, "$("+v.Name+")", value)
		env = append(env, v.Name+"="+value)
	}
	return env
}

// start starts all pods, and waits until they are one cluster.
func (r *release) start(t *testing.T) {
	for _, p := range r.pods {
		p.start(t)
	}
	for _, p := range r.pods {
		p.awaitProbes(t)
	}

	last := r.pods[len(r.pods)-1]
	for _, p := range r.pods {
		testutil.Eventually(t, p.name+" to be a member", func() bool {
			_, peers := last.get(t, last.ReadinessProbe.HTTPGet.Scheme, "/cluster/peers", apiKey)
			return strings.Contains(peers, p.forNodes) && !strings.Contains(peers, `"voter":false`)
		})
	}
}

func (p *pod) start(t *testing.T) {
	var err error
	p.process, err = testserver.Launch(t.Output(), p.env, p.command...)
	testutil.Must(t, err)
	t.Cleanup(p.process.Kill)
}

func (p *pod) awaitProbes(t *testing.T) {
	for _, probe := range []probe{p.StartupProbe, p.ReadinessProbe, p.LivenessProbe} {
		testutil.Eventually(t, fmt.Sprintf("%s to pass the probe %v", p.name, probe), func() bool {
			if !p.process.Running() {
				t.Fatalf("%s has ended: %v", p.name, p.process.Err)
			}
			return p.passes(t, probe)
		})
	}
}

func (p *pod) passes(t *testing.T, probe probe) bool {
	if command := probe.Exec.Command; command != nil {
		cmd := exec.Command(filepath.Join(p.bin, command[0]), command[1:]...)
		cmd.Env = append(testserver.Env(), p.env...)
		return cmd.Run() == nil
	}

	status, _ := p.get(t, probe.HTTPGet.Scheme, probe.HTTPGet.Path, "")
	return status == http.StatusOK
}

// get returns the status 0 if there is no response. Like the probes of Kubernetes, it accepts any
// certificate.
func (p *pod) get(t *testing.T, scheme, path, key string) (status int, body string) {
	request, err := http.NewRequestWithContext(t.Context(), "GET", strings.ToLower(scheme)+"://"+p.forClients+path, nil)
	testutil.Must(t, err)
	request.Header.Set("Api-Key", key)

	anybody := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	response, err := anybody.RoundTrip(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()

	text, _ := io.ReadAll(response.Body) // the caller notices a missing part
	return response.StatusCode, string(text)
}

func (p *pod) expect(t *testing.T, path, key string, wantStatus int, want string) {
	t.Helper()
	status, body := p.get(t, p.ReadinessProbe.HTTPGet.Scheme, path, key)
	if status != wantStatus || !strings.Contains(body, want) {
		t.Errorf("GET %s with key %q: got %d %s, want %d with %q", path, key, status, body, wantStatus, want)
	}
}
