package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A node whose certificate is from another CA is not ready, and reports the reason for each member. The members stay
// ready.
func TestUntrustedCertificate(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	f := startSecureCluster(t)
	other := filepath.Join(t.TempDir(), "other")
	f.noria("config", "init", "--tls", "--dir", other, "--label", "locked", "d")
	if err := os.WriteFile(filepath.Join(other, "d.gossip"), f.read("a.gossip"), 0o600); err != nil {
		t.Fatal(err)
	}
	admin, grpc := harness.FreeAddr(t), harness.FreeAddr(t)
	d := harness.Serve(t, "d", []string{f.seed}, nil, "--config", filepath.Join(other, "d.yaml"), "--admin", admin, "--grpc", grpc)
	f.eventually("d does not say who refuses whom", func() string {
		r := harness.Run(t, nil, "health", "--admin", admin)
		for _, name := range []string{"a", "b", "c"} {
			if r.Status != 1 || !strings.Contains(r.Stdout, name+": this node does not trust its certificate: ") {
				return r.Stdout + r.Stderr
			}
		}
		return ""
	})
	r := f.noria("status", "--secure", other, "--node", grpc)
	headline, _, _ := strings.Cut(r.Stdout, "\n") // after a second, it also says that d has no quorum
	if !strings.Contains(headline, "not ready") || !strings.Contains(r.Stdout, "b: this node does not trust its certificate: ") {
		t.Errorf("noria status says\n%s", r.Stdout)
	}
	for name, n := range f.nodes {
		if code, text, err := f.request(http.MethodGet, "https://"+n.Addr.Admin+"/readyz", "", ""); err != nil || code != http.StatusOK {
			t.Errorf("%s: %d, %v: %s", name, code, err, text)
		}
	}
	for _, line := range d.Log.Lines() {
		if strings.Contains(line, `"msg":"ready"`) {
			t.Errorf("d says that it is ready: %s", line)
		}
	}
}
