// Command fetch puts the weights of the built-in sentence encoder into the user's cache, unless
// they are there, and prints the path of their file. It shows its progress on standard error.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/vectord/vectord/models/embedding/minilm"
)

func main() {
	source := minilm.SourceFromEnv()
	shown := int64(-1) // in tenths
	source.Progress = func(_ string, done, total int64) {
		if done == 0 {
			fmt.Fprintf(os.Stderr, "downloading %s\n", minilm.Name)
		}
		if tenths := 10 * done / max(total, 1); total > 0 && tenths > shown {
			shown = tenths
			fmt.Fprintf(os.Stderr, "  %d of %d MB\n", done/1e6, total/1e6)
		}
	}
	path, err := source.Fetch(context.Background())
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\nTo add the model, %s.\n", minilm.Name, err, minilm.Advice)
		os.Exit(1)
	}
	fmt.Println(path)
}
