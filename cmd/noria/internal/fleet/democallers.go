package fleet

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// refusedCaller is the caller of the demo that has spent its tokens for the day.
const refusedCaller = "eve"

// sendFirstCalls calls the gateway at addr as three users, so that the console has callers to show. The last call is refused. The
// users and their addresses are not those of the lines that the screen suggests.
func sendFirstCalls(ctx context.Context, addr string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for _, c := range []struct {
		user, address string
		output        int // tokens of the answer; the sample policy counts each four times
	}{
		{"kim", "203.0.113.1", 600}, {"raj", "203.0.113.2", 2100}, {refusedCaller, "203.0.113.3", 2450}, {refusedCaller, "203.0.113.3", 10},
	} {
		body := strings.NewReader(`{"model":"demo","messages":[{"role":"user","content":"Hi"}]}`)
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/v1/chat/completions", body)
		if err != nil {
			return err
		}
		r.Header = http.Header{"X-User": {c.user}, "X-Forwarded-For": {c.address}, "X-Demo-Output-Tokens": {strconv.Itoa(c.output)}, "X-Demo-Pace": {"0s"}}
		answer, err := client.Do(r)
		if err != nil {
			return fmt.Errorf("call the demo as %s: %w", c.user, err)
		}
		_, _ = io.Copy(io.Discard, answer.Body) // an error shows in the gateway's log
		_ = answer.Body.Close()
	}
	return nil
}

// deskLines returns commands that show the refused caller of the demo, and grant more tokens.
func (f *Fleet) deskLines(program string, first Node) []string {
	return []string{
		program + " usage " + refusedCaller + f.adminFlags(first),
		program + " limits grant tokens --for identity.id=" + refusedCaller + " 5000 --id ticket-1" + f.adminFlags(first),
	}
}
