package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/suggest"
	"github.com/vectord/vectord/internal/terminal"
)

// adviceTimeout limits the requests that only improve an error message.
const adviceTimeout = 5 * time.Second

// adviseOnCollection returns a line with the collections that the user may see, if the command has
// failed because its collection is not among them. Otherwise it returns "".
func adviseOnCollection(ctx context.Context, command *kong.Context, failure error) string {
	forbidden := client.StatusOf(failure) == http.StatusForbidden // a token does not learn what else exists
	if !forbidden && api.KindOf(failure) != api.KindNotFound {
		return ""
	}
	name, _, _ := api.SplitTenant(collectionOf(command))
	flags, hasServer := command.Selected().Target.Addr().Interface().(interface {
		Client(attempts int) (*client.Client, error)
	})
	ofBackup := command.Selected().Name == "restore" // the server need not have that collection
	if name == "" || ofBackup || !hasServer {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	server, err := flags.Client(1)
	if err != nil {
		return ""
	}
	names, err := visibleCollections(ctx, server)
	if err != nil || slices.Contains(names, name) {
		return ""
	}

	switch {
	case forbidden && len(names) == 0:
		return ""
	case forbidden:
		return fmt.Sprintf("\nYou may use the collections %s.", suggest.List(name, names))
	case len(names) == 0:
		return "\nThere are no collections yet. \"vectord import\" and \"vectord memories add\" create theirs."
	}
	return fmt.Sprintf("\nThese collections exist: %s.", suggest.List(name, names))
}

// adviseOnDocument returns the end of the error for a missing document. It reads only one page of
// names, so in a larger collection it may miss the nearest one.
func adviseOnDocument(ctx context.Context, server *client.Client, collection, name string) string {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	page, err := server.Documents().List(ctx, collection, api.DocumentList{Limit: api.MaxDocumentList})
	if err != nil { // adviseOnCollection explains a missing collection
		return ""
	}

	var names []string
	for _, d := range page.Documents {
		names = append(names, d.Name)
	}
	advice := terminal.Printable(suggest.NearestPath(name, names))
	if collection == api.DefaultDocumentCollection {
		advice += "\n--collection NAME reads from another collection."
	}
	return advice
}

// collectionOf returns the flag or argument "collection" of a command, or "".
func collectionOf(command *kong.Context) string {
	values := slices.Clone(command.Selected().Positional)
	for _, flag := range command.Selected().Flags {
		values = append(values, flag.Value)
	}

	for _, value := range values {
		if name, isOne := value.Target.Interface().(string); isOne && value.Name == "collection" {
			return name
		}
	}
	return ""
}

// visibleCollections returns the names and the aliases of the collections that the caller may see.
func visibleCollections(ctx context.Context, server *client.Client) ([]string, error) {
	names, err := server.Collections().List(ctx)
	if err != nil {
		return nil, err
	}
	aliases, err := server.Collections().Aliases(ctx)
	if err != nil {
		return nil, err
	}

	for _, alias := range aliases {
		names = append(names, alias.Name)
	}
	return names, nil
}
