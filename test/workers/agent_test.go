package workers

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
)

const (
	// workMillis is how long a step or a task of an agent takes, so that faults hit running ones.
	workMillis = 150
	// followUpPrefix precedes the name of a task in the payload of its follow-up task.
	followUpPrefix = "after-"

	agentWaitMillis = 10_000
	agentBackoff    = 200 * time.Millisecond
)

// runAgent does tasks over the TCP protocol, which has no steps and no worker library. The payload
// of a task is its name. The agent treats it like a script with one step: it writes a note, submits
// a follow-up task, and returns a list with the number of the attempt.
func runAgent(ctx context.Context, c *client.Client, config workerConfig) error {
	err := c.Agents().Register(ctx, config.Name, api.AgentConfig{Queues: []string{config.Queue}, Capacity: config.Places})
	if err != nil {
		return err
	}
	tcp, err := client.DialTCP(ctx, config.TCP, client.TCPOptions{APIKey: os.Getenv(keyVariable)})
	if err != nil {
		return err
	}
	defer tcp.Close()

	for {
		err := doOneTask(ctx, tcp, config)
		if err == nil {
			continue
		}

		slog.Warn("the agent tries again", "err", err)
		if err := service.Sleep(ctx, agentBackoff); err != nil {
			return err
		}
	}
}

func doOneTask(ctx context.Context, tcp *client.TCP, config workerConfig) error {
	tasks, err := tcp.Lease(ctx, api.LeaseRequest{AgentID: config.Name, WaitMS: agentWaitMillis})
	if err != nil || len(tasks) == 0 {
		return err
	}

	task := tasks[0]
	var name string
	if err := json.Unmarshal(task.Payload, &name); err != nil {
		return err
	}

	done := api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID, Result: asJSON([]int{task.Attempt})}
	if !strings.HasPrefix(name, followUpPrefix) {
		work := []any{"do", []any{"note", fmt.Sprint(name, " 0 ", task.Attempt)}, []any{"pause", float64(workMillis)}}
		if _, err := (interpreter{dir: config.Dir}).run(ctx, work); err != nil {
			return err
		}
		done.Effects.Tasks = map[string][]api.NewTask{task.Queue: {{Payload: asJSON(followUpPrefix + name)}}}
	}

	outcomes, err := tcp.Call(ctx, done)
	if err != nil {
		return err
	}
	return outcomes[0].Err
}
