package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// With both copies of a quota on stopped nodes, each port names them and the command that reopens it.
func TestUnknownSpendNamesTheFix(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const quota = "quota 1 per month"
	options := harness.Options{State: t.TempDir(), Args: withPolicy(t, "limits: {calls: {key: query.user, limit: "+quota+"}}", "calls")}
	fleet := harness.Start(t, 5, options)
	at, key := fleet.Alive()[0], ""
	var pair []string
	for i := 0; len(pair) == 0 || pair[0] == at.Name || pair[1] == at.Name; i++ {
		key = fmt.Sprint("k", i)
		pair = strings.Fields(strings.Split(runAt(t, at, "ring", key).Stdout, "\n")[1])[3:5]
	}
	post := func(url, body string) string {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		text, _ := io.ReadAll(res.Body)
		return fmt.Sprint(res.StatusCode, " ", string(text))
	}
	check := func() string {
		return post("http://"+at.Addr.API+"/v1/check", fmt.Sprintf(`{"key":%q,"limit":%q}`, key, quota))
	}
	if got := check(); !strings.HasPrefix(got, "200") {
		t.Fatal(got)
	}
	for _, name := range pair {
		fleet.Node(name).Pause() // so that neither replicates after the other's crash
	}
	for _, name := range pair {
		fleet.Node(name).Kill()
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if s, err := at.Status(t.Context()); err == nil && s.UnknownPartitions > 0 && s.Wanted == 0 {
			break
		}
	}

	gateway := ""
	for i, end := 0, time.Now().Add(time.Minute); !strings.HasPrefix(gateway, "503") && time.Now().Before(end); i++ {
		gateway = post(fmt.Sprintf("http://%s/?user=%d", at.Addr.HTTP, i), "")
	}
	for port, got := range map[string]string{
		"API": check(), "gateway": gateway, "gRPC": harness.Run(t, nil, "check", key, quota, "--cost", "0", "--node", at.Addr.GRPC).Stdout,
	} {
		missing := fmt.Sprintf("missing nodes: %s, %s", min(pair[0], pair[1]), max(pair[0], pair[1]))
		if !strings.Contains(got, missing) || !strings.Contains(got, "noria state begin-anew") {
			t.Errorf("the %s responds %s, expected %q and the command", port, got, missing)
		}
	}
	runAt(t, at, "state", "begin-anew", "--yes")
	if got := check(); !strings.HasPrefix(got, "200") {
		t.Errorf("after begin-anew: %s", got)
	}
}
