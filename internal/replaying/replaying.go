// Package replaying has what the command vectord replay shares with the program that it starts.
// The libraries for Python and TypeScript each have a copy of these rules.
package replaying

import (
	"os"
	"strings"

	"github.com/vectord/vectord/api"
)

// Variable has the URL of the command's stand-in for the server. It overrides every address.
const Variable = "VECTORD_REPLAY_URL"

// Active reports whether vectord replay has started this program.
func Active() bool { return os.Getenv(Variable) != "" }

// Redirect returns the stand-in's URL for the URL of a server. It keeps the team.
func Redirect(url string) string {
	_, team := CutTeam(url)
	return os.Getenv(Variable) + team
}

// CutTeam splits a URL before the "/teams/NAME" at its end. Without that, team is empty.
func CutTeam(url string) (server, team string) {
	url = strings.TrimRight(url, "/")
	parts := strings.Split(url, "/") // the scheme, "", the host and the path
	if n := len(parts); n >= 5 && parts[n-2] == "teams" {
		team = "/teams/" + parts[n-1]
	}
	return strings.TrimSuffix(url, team), team
}

// TracePath is the route of the stand-in that takes a Trace. Servers lack it.
const TracePath = "/replay/trace"

// Trace says what one run of a function has done with the stored steps. A worker sends it before
// the call that ends the lease.
type Trace struct {
	LeaseID api.LeaseID `json:"lease_id"`
	// Reached names the steps that the function has reached. It may include new ones.
	Reached []string `json:"reached"`
	// DeclaredNew names the steps and children that the code declares as new.
	DeclaredNew []string `json:"declared_new"`
	// OtherInput names the finished steps and children that the function has given another input.
	OtherInput []string `json:"other_input"`
}
