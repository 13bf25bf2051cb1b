// Command kubecheck checks manifests against the types of the Kubernetes API, without a cluster or
// a download of schemas. It refuses unknown kinds, unknown or repeated fields, and values of the
// wrong type.
//
//	helm template ../vectord --set secret.existing=keys | go run .
//
// It prints each object as a line of JSON. It is a module of its own, so that vectord does not
// depend on Kubernetes.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

func main() {
	if err := check(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func check(in io.Reader, out io.Writer) error {
	kinds := runtime.NewScheme()
	if err := errors.Join(apps.AddToScheme(kinds), core.AddToScheme(kinds), policy.AddToScheme(kinds)); err != nil {
		return err
	}
	decoder := serializer.NewCodecFactory(kinds, serializer.EnableStrict).UniversalDeserializer()

	documents := yaml.NewYAMLReader(bufio.NewReader(in))
	for n := 1; ; n++ {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return fmt.Errorf("document %d: %w", n, err)
		}
		if err := json.NewEncoder(out).Encode(object); err != nil {
			return err
		}
	}
}
