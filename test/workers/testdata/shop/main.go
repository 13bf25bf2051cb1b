// Shop is a worker whose function changes between two builds. The tag "changed" selects the second.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/worker"
)

var config struct{ URL, Queue, Name, Dir string }

func main() {
	if err := json.Unmarshal([]byte(os.Getenv("SCENARIO_WORKER")), &config); err != nil {
		log.Fatal(err)
	}
	c, err := client.New(config.URL, client.Options{})
	if err != nil {
		log.Fatal(err)
	}

	// The version is the default, a hash of the program.
	w := worker.New(c, worker.Options{Queues: []string{config.Queue}, Name: config.Name})
	worker.Register(w, api.Function{Name: "renamed"}, renamed)
	worker.Register(w, api.Function{Name: "added"}, added)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := w.Run(ctx); err != nil {
		log.Print(err)
	}
}

func charge(user string) (string, error) { return note("charged " + user) }
func notify(user string) (string, error) { return note("notified " + user) }

func note(text string) (string, error) {
	file, err := os.OpenFile(filepath.Join(config.Dir, "notes"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return "", err
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, text)
	return text, err
}
