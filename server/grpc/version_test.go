package grpcserver_test

import (
	"os/exec"
	"strconv"
	"testing"

	grpcserver "github.com/vectord/vectord/server/grpc"
	"github.com/vectord/vectord/test/oracle"
)

func TestGoClientDoesNotWarn(t *testing.T) {
	port := serve(t, oracle.New(), grpcserver.Options{})
	printed, err := exec.CommandContext(t.Context(), "go", "run", "./testdata/goclient", strconv.Itoa(port)).CombinedOutput()
	if err != nil || string(printed) != "1.20.0\n" {
		t.Errorf("the client printed %q: %v", printed, err)
	}
}
