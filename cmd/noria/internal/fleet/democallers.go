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
	rejectedCaller = "eve"    // has spent its daily tokens
	rejectedTeam   = "search" // has nearly spent its monthly budget
)

type demoCall struct {
	user, team, address string
	input, output       int // tokens; output counts four times
}

// sendFirstCalls seeds the console with traffic, including rejections. It avoids the users and
// addresses of the suggested commands.
func sendFirstCalls(ctx context.Context, addr string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, c := range []demoCall{
		{"kim", "", "203.0.113.1", 5, 120_000},
		{"raj", "", "203.0.113.2", 5, 420_000},
		{rejectedCaller, "", "203.0.113.3", 8, 499_998},
		{rejectedCaller, "", "203.0.113.3", 5, 10},
		{"kim", "sales", "203.0.113.1", 210_400, 8_150},
		{"raj", "research", "203.0.113.2", 804_300, 27_900},
		{"mia", rejectedTeam, "203.0.113.4", 790_200, 14_300},
		{"mia", rejectedTeam, "203.0.113.4", 655_100, 21_700},
		{"mia", rejectedTeam, "203.0.113.4", 5, 10},
	} {
		if err := c.send(ctx, client, addr); err != nil {
			return fmt.Errorf("call the demo as %s: %w", c.user, err)
		}
	}
	return nil
}

// send uses the budget route for calls with a team.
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
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, resp.Body) // an error shows in the gateway's log
	return resp.Body.Close()
}

// quotaLines returns commands that inspect and top up rejectedCaller.
func (f *Fleet) quotaLines(program string, first Node) []string {
	return []string{
		program + " usage " + rejectedCaller + f.adminFlags(first),
		program + " limits grant tokens --for identity.id=" + rejectedCaller + " 5000 --id ticket-1" + f.adminFlags(first),
	}
}

// budgetLines returns commands that inspect, top up and charge rejectedTeam.
func (f *Fleet) budgetLines(program string, first Node) []string {
	return []string{
		program + " usage " + rejectedTeam + f.adminFlags(first),
		program + " limits grant budget --for identity.org=" + rejectedTeam + " 10.00 --id ticket-2" + f.adminFlags(first),
		chatCommand("curl -i -H 'X-Team: "+rejectedTeam+"'", first.HTTP+teamsPath, ""),
	}
}
