package commands

import "github.com/vectord/vectord/api"

// restoredTask is a task in a CommandRestore. It adds what the JSON of an api.Task lacks.
type restoredTask struct {
	api.ExportedTask
	Body  []byte `json:"body"` // replaces Task.NewTask
	Agent string `json:"agent,omitempty"`
}

// EncodeRestore returns the command that restores tasks. They must have been checked.
func EncodeRestore(tasks []api.ExportedTask) []byte {
	all := make([]restoredTask, len(tasks))
	for i, e := range tasks {
		all[i] = restoredTask{e, AppendBody(nil, &e.Task.NewTask), e.Task.Agent}
		t := &all[i].Task
		t.NewTask, t.LeaseExpiresAt, t.Parents, t.Questions = api.NewTask{}, 0, nil, nil // the last three were not checked
	}
	return EncodeJSON(CommandRestore, all)
}

// DecodeRestore decodes the body of a command that EncodeRestore has returned.
func DecodeRestore(b []byte) ([]api.ExportedTask, error) {
	all, err := DecodeJSON[[]restoredTask](b)
	tasks := make([]api.ExportedTask, len(all))
	for i := 0; i < len(all) && err == nil; i++ {
		tasks[i] = all[i].ExportedTask
		tasks[i].Task.Agent = all[i].Agent
		tasks[i].Task.NewTask, err = DecodeBody(all[i].Body)
	}
	return tasks, err
}
