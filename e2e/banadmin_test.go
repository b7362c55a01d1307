package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An admin sees and lifts a ban, overrides the limit without losing its ban, and blocks a caller.
// Both changes survive a crash.
func TestBanAdministration(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(upstream.Close)
	args := []string{"--state", t.TempDir(), "--http", "127.0.0.1:0", "--config", policyFile(t, fmt.Sprintf(`
limits: {sms: {key: lower(query.user), limit: sliding 1 per 1h ban 2h to 1d, durability: sync}}
routes: {sms: {upstreams: [%q], limits: [sms]}}`, upstream.URL))}
	n := harness.Serve(t, "a", nil, nil, args...)
	n.WaitReady()
	run := func(line, want string) string {
		t.Helper()
		r := harness.Run(t, nil, append(strings.Fields(line), "--admin", n.Addr.Admin)...)
		if !regexp.MustCompile(want).MatchString(r.Stderr + r.Stdout) {
			t.Errorf("expected %s from the following command", want)
		}
		t.Logf("noria %s\n%s%s", line, r.Stderr, r.Stdout)
		return r.Stdout
	}
	send := func(user string, statuses ...int) {
		t.Helper()
		for i, want := range statuses {
			res, err := http.Get("http://" + n.Addr.HTTP + "/?user=" + user)
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close()
			if res.StatusCode != want {
				t.Fatalf("request %d of %s got %d, expected %d", i+1, user, res.StatusCode, want)
			}
		}
	}
	const ann, banned = " sms --for query.user=Ann ", `BANNED UNTIL +STRIKES\n.* UTC +1\n`

	send("ann", 200, 429)
	run("usage ANN", banned)
	run("usage --limit sms", banned)
	run("limits", banned)
	run("usage ann --output json", `"banned_until": ?"2.*\s*"strikes": ?1`)
	run("usage --limit sms --output csv", `,resets,banned_until,strikes\n.*Z,1\n`)
	run("limits set"+ann+"9/m", `(?s)turns off new bans.*override \(bans off\)`)
	run("limits remove"+ann, "removed")
	run("limits reset"+ann, "spent 0, not banned")
	run("limits set"+ann+"2", "sliding 2 per 1h ban 2h to 1d")
	run("limits import "+policyFile(t, run("limits export", "ban 2h to 1d")), "0 changed, 1 unchanged")
	send("aNN", 200)
	run("limits block sms --for query.user=Bob", "requires an expiry")
	run("limits block sms --for query.user=Bob --until 1h --why spam", `UTC +0\n`)

	n.Kill()
	n = harness.Serve(t, "a", nil, nil, args...)
	n.WaitReady()
	send("bob", 429)
	send("ann", 200, 429)
	run("usage ann", banned)
	if _, page, err := harness.Get(t.Context(), n.Addr.Admin, "/metrics"); !strings.Contains(page, "\nnoria_banned_keys 2\n") ||
		!strings.Contains(page, "\nnoria_bans_total 1\n") {
		t.Errorf("expected 2 banned keys and 1 new ban in the metrics: %q, %v",
			regexp.MustCompile(`noria_ban.*`).FindAllString(page, -1), err)
	}
	run("limits history --name BOB", "block .*banned until .*spam")
	run("limits reset sms --for query.user=bob", "not banned")
	send("bob", 200)
}
