// Package docs has the pages for users in the program, so that a server without a network
// connection can load them into a collection.
package docs

import "embed"

// Pages are the pages for users, in one folder for each kind. They lack the pages for engineers who
// change vectord.
//
//go:embed concepts/*.md guides/*.md operations/*.md reference/*.md
var Pages embed.FS
