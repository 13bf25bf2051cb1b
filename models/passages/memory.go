package passages

import (
	"context"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file counts the memory of a split in the budget of its request.

// outlineBytes returns an upper bound for the memory that the outline of a text takes while it is
// made. The prices include the spare capacity of slices; TestLongMemoryIsReserved checks them.
func outlineBytes(format api.DocumentFormat, source string) int {
	count := func(part string) int { return strings.Count(source, part) }
	switch format {
	case api.FormatMarkdown: // beyond markdownLinesMax, the text is refused with a better reason
		return 4*len(source) + 128*min(count("\n"), markdownLinesMax)
	case api.FormatRST:
		return 48 * count("\n")
	case api.FormatHTML:
		return 8*len(source) + 40*count("\n") + 24*count("<") + 64*(count("<h")+count("<H"))
	}
	return 0
}

// passageBytes is the memory of a Passage without its texts, with the spare capacity of the slice.
const passageBytes = 192

// reserveStepBytes is how much memory passages may take before they reserve it.
const reserveStepBytes = 64 << 10

// reservePassages reserves the memory of the latest passages until the request ends.
func (s *splitter) reservePassages(ctx context.Context) error {
	if s.unreserved < reserveStepBytes {
		return nil
	}
	bytes := s.unreserved
	s.unreserved = 0
	return reqctx.AwaitMemory(ctx, bytes)
}
