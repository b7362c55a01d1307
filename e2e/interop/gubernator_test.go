package interop

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Every node is compatible with Gubernator's Go client.
func TestGubernatorClient(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	client := build(t, "gubernator", ".")
	fleet := harness.Start(t, 3, harness.Options{})
	for i, c := range []struct{ send, want string }{
		// key, limit, duration, and hits
		{"used-up 3 31536000000 0 1 2 0", "UNDER_LIMIT 3, UNDER_LIMIT 2, UNDER_LIMIT 0, UNDER_LIMIT 0"},
		{"used-up 3 31536000000 1 0", "OVER_LIMIT 0, OVER_LIMIT 0"},
		{"used-up 3 31536000000 0", "OVER_LIMIT 0"},
		{"timeless 10 0 1 1 11", "UNDER_LIMIT 9, UNDER_LIMIT 9, OVER_LIMIT 10"},
	} {
		node := fleet.Alive()[i%3]
		out := run(t, client, append([]string{node.Addr.GRPC, "login"}, strings.Fields(c.send)...)...)
		lines := strings.Split(strings.TrimSpace(string(out)), "\n")
		for k := range lines {
			lines[k] = strings.TrimSpace(lines[k])
		}
		if want := fmt.Sprintf("healthy 3 %s", node.Addr.GRPC); lines[0] != want {
			t.Errorf("HealthCheck says %q, want %q", lines[0], want)
		}
		if got := strings.Join(lines[1:], ", "); got != c.want {
			t.Errorf("%s: %s, want %s", c.send, got, c.want)
		}
	}
}
