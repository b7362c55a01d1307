package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestKeyUpdateMessages(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keys.yaml")
	var keys []byte
	for i := range 33 {
		keys = fmt.Appendf(keys, "- {sha256: %s, id: kim, org: team%d}\n", identity.HashKey(fmt.Sprint(i)), i)
	}
	if err := os.WriteFile(file, keys, 0o600); err != nil {
		t.Fatal(err)
	}
	var o harness.Options
	o.Args = withPolicy(t, fmt.Sprintf("identities: {keys: {file: %q}}\nlimits: {team: {key: identity.org, limit: quota 9}}", file), "team")
	n := harness.Start(t, 1, o).Alive()[0]
	for _, step := range [][2]string{
		{"api-keys create --id ann --org search --tier pro", "created"},
		{"api-keys update ann --org Team1", `did you mean "team1"`},
		{"api-keys update ann --org=", "must not be empty"},
		{"api-keys update ann --org sales", "to organization sales and tier pro"},
		{"api-keys update ann --tier pro", "already up to date"},
		{"api-keys update ann", "expected an org or a tier"},
		{"api-keys update kim --org sales", "is defined in the key file"},
		{"limits history", "update key"},
		{"api-keys create --id ann --org legal", "created"},
		{"usage ann", "organizations legal, sales"},
		{"usage kim", "only the limits of 32"},
		{"api-keys revoke ann", "revoked"},
		{"api-keys update ann --org search", "is revoked and cannot be updated"},
	} {
		r := harness.Run(t, nil, append(strings.Fields(step[0]), "--admin", n.Addr.Admin, "--timeout", "1m")...)
		if !strings.Contains(r.Stdout+r.Stderr, step[1]) {
			t.Errorf("noria %s: %+v, want %q", step[0], r, step[1])
		}
	}
}
