// Command encoder lets compare.py measure vectord's built-in sentence encoder. It prints the vector
// of each line of its input as JSON. With -texts, it prints the processor time per text instead, in
// microseconds.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vectord/vectord/models/embedding"
)

func main() {
	texts := flag.Int("texts", 0, "number of texts to embed at once; 0 prints vectors")
	tokens := flag.Int("tokens", 16, "number of tokens of each text, with -texts")
	flag.Parse()
	run := vectors
	if *texts > 0 {
		run = func() error { return measure(*texts, *tokens) }
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func vectors() error {
	lines, out := bufio.NewScanner(os.Stdin), json.NewEncoder(os.Stdout)
	for lines.Scan() {
		v, err := embedding.MiniLM().Embed(context.Background(), []string{lines.Text()})
		if err != nil {
			return err
		}
		if err := out.Encode(v[0]); err != nil {
			return err
		}
	}
	return lines.Err()
}

// measure embeds the same texts for a second.
func measure(texts, tokens int) error {
	text := strings.Repeat("a ", tokens-2) // the model adds two tokens
	batch := slices.Repeat([]string{text}, texts)
	if _, err := embedding.MiniLM().Embed(context.Background(), batch); err != nil {
		return err
	}
	begin, n := processorTime(), 0
	for ; processorTime()-begin < time.Second; n++ {
		if _, err := embedding.MiniLM().Embed(context.Background(), batch); err != nil {
			return err
		}
	}
	fmt.Println(float64((processorTime() - begin).Nanoseconds()) / 1e3 / float64(n*texts))
	return nil
}

func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err) // cannot happen: the arguments are right
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
