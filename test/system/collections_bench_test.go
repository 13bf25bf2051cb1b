package system

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

// BenchmarkManyCollections measures a server with a collection for each file, as some applications
// make them. It reports the time of a restart, and the resident memory after the restart and after
// a search in each collection.
func BenchmarkManyCollections(b *testing.B) {
	if runtime.GOOS != "linux" {
		b.Skip("reads the memory of a process from /proc")
	}
	program, err := testserver.Program(b.TempDir())
	testutil.Must(b, err)

	f := func(collections, pointsEach int) {
		b.Run(fmt.Sprintf("%d of %d points", collections, pointsEach), func(b *testing.B) {
			for b.Loop() {
				measureCollections(b, program, collections, pointsEach)
			}
		})
	}
	f(1, 20)
	f(5000, 1)
	f(5000, 20)
}

const collectionsDim = 384

func measureCollections(b *testing.B, program string, collections, pointsEach int) {
	const batchPoints = 1000
	dir, address := b.TempDir(), testutil.Address(b)
	app, random := application{b, "http://" + address}, rand.New(rand.NewPCG(1, 2))

	start := func() *testserver.Process {
		server, err := testserver.Launch(nil, nil, program, "serve", "--data-dir", dir, "--http", address, "--grpc", "", "--tcp", "")
		testutil.Must(b, err)
		b.Cleanup(server.Kill)
		testutil.Must(b, server.AwaitReady(b.Context(), app.url))
		return server
	}

	server := start()
	for c := range collections {
		path := fmt.Sprint("/collections/file-", c)
		app.must("PUT", path, fmt.Sprintf(`{"vectors":{"size":%d,"distance":"Cosine"}}`, collectionsDim))
		for first := 0; first < pointsEach; first += batchPoints {
			app.must("PUT", path+"/points", randomPoints(b, random, first, min(batchPoints, pointsEach-first)))
		}
	}
	server.Stop(syscall.SIGTERM)
	disk := folderBytes(b, dir)

	began := time.Now()
	server = start()
	restart, idle := time.Since(began), residentBytes(b, server.Cmd.Process.Pid)

	for c := range collections {
		app.must("POST", fmt.Sprintf("/collections/file-%d/points/query", c), `{"query":0,"with_payload":true}`)
	}

	b.ReportMetric(0, "ns/op")
	b.ReportMetric(restart.Seconds(), "start-s")
	b.ReportMetric(float64(idle)/(1<<20), "started-MiB")
	b.ReportMetric(float64(residentBytes(b, server.Cmd.Process.Pid))/(1<<20), "searched-MiB")
	b.ReportMetric(float64(disk)/(1<<20), "disk-MiB")
	server.Kill()
}

// randomPoints returns the body of an upsert.
func randomPoints(b *testing.B, random *rand.Rand, firstID, count int) string {
	var points []map[string]any
	for i, text := range randomTexts(random, count, 100) {
		vector := make([]float32, collectionsDim)
		for j := range vector {
			vector[j] = random.Float32() - 0.5
		}
		points = append(points, map[string]any{"id": firstID + i, "vector": vector, "payload": map[string]string{"text": text}})
	}

	body, err := json.Marshal(map[string]any{"points": points})
	testutil.Must(b, err)
	return string(body)
}

func folderBytes(b *testing.B, dir string) (total int64) {
	testutil.Must(b, filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}
		total += info.Size()
		return nil
	}))
	return total
}

func residentBytes(b *testing.B, pid int) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	testutil.Must(b, err)

	var kib int64
	_, line, _ := strings.Cut(string(status), "VmRSS:")
	testutil.Must(b, testutil.ErrOf(fmt.Sscan(line, &kib)))
	return kib << 10
}
