package fleet

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

const (
	refusedCaller = "eve"    // the caller of the demo that has spent its tokens for the day
	refusedTeam   = "search" // the team that has spent nearly all its budget for the month
)

// A demoCall is a call that the demo makes up.
type demoCall struct {
	user, team, address string
	input, output       int // tokens; the sample policy counts those of the output four times
}

// sendFirstCalls calls the gateway at addr as some users and teams, so that the console has callers to show. The last calls of
// refusedCaller and refusedTeam are refused. The users and their addresses are not those of the lines that the screen suggests.
func sendFirstCalls(ctx context.Context, addr string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, c := range []demoCall{
		{"kim", "", "203.0.113.1", 5, 600},
		{"raj", "", "203.0.113.2", 5, 2100},
		{refusedCaller, "", "203.0.113.3", 5, 2450},
		{refusedCaller, "", "203.0.113.3", 5, 10},
		{"kim", "sales", "203.0.113.1", 210_400, 8_150},
		{"raj", "research", "203.0.113.2", 804_300, 27_900},
		{"mia", refusedTeam, "203.0.113.4", 790_200, 14_300},
		{"mia", refusedTeam, "203.0.113.4", 655_100, 21_700},
		{"mia", refusedTeam, "203.0.113.4", 5, 10},
	} {
		if err := c.send(ctx, client, addr); err != nil {
			return fmt.Errorf("call the demo as %s: %w", c.user, err)
		}
	}
	return nil
}

// send makes the call at the gateway at addr. A call of a team takes the route with budgets.
func (c demoCall) send(ctx context.Context, client *http.Client, addr string) error {
	base, model := "http://"+addr, `"demo"`
	if c.team != "" {
		base, model = base+teamsPath, `"demo-large","max_tokens":32000`
	}
	body := strings.NewReader(`{"model":` + model + `,"messages":[{"role":"user","content":"Hi"}]}`)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, base+"/v1/chat/completions", body)
	if err != nil {
		return err
	}
	r.Header = http.Header{
		"X-User": {c.user}, "X-Team": {c.team}, "X-Forwarded-For": {c.address},
		"X-Demo-Input-Tokens": {strconv.Itoa(c.input)}, "X-Demo-Output-Tokens": {strconv.Itoa(c.output)}, "X-Demo-Pace": {"0s"},
	}
	answer, err := client.Do(r)
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, answer.Body) // an error shows in the gateway's log
	return answer.Body.Close()
}

// deskLines returns commands that show the refused caller of the demo, and grant more tokens.
func (f *Fleet) deskLines(program string, first Node) []string {
	return []string{
		program + " usage " + refusedCaller + f.adminFlags(first),
		program + " limits grant tokens --for identity.id=" + refusedCaller + " 5000 --id ticket-1" + f.adminFlags(first),
	}
}

// budgetLines returns commands that show the refused team of the demo, grant it more dollars, and spend some.
func (f *Fleet) budgetLines(program string, first Node) []string {
	return []string{
		program + " usage " + refusedTeam + f.adminFlags(first),
		program + " limits grant budget --for identity.org=" + refusedTeam + " 10.00 --id ticket-2" + f.adminFlags(first),
		call("curl -i -H 'X-Team: "+refusedTeam+"'", first.HTTP+teamsPath, ""),
	}
}
