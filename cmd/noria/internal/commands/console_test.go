package commands

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Without admin tokens, local callers may see keys and make changes unless --admin-needs-token is
// set. The console stays readable.
func TestAdminWithoutToken(t *testing.T) {
	testtier.Realtime(t)
	for _, c := range []struct {
		flags       []string
		key, forget int
	}{
		{nil, http.StatusOK, http.StatusNotFound}, // no member has that name
		{[]string{"--admin-needs-token"}, http.StatusForbidden, http.StatusUnauthorized},
	} {
		_, node := serveNode(t, c.flags...)
		postStatus := func(path, body string) int {
			res, err := http.Post("http://"+node.Admin+path, "application/json", strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			text, err := io.ReadAll(res.Body)
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%v: %s: %d %s", c.flags, path, res.StatusCode, text)
			return res.StatusCode
		}
		if got := postStatus("/console/key", `{"key":"ann@example.com"}`); got != c.key {
			t.Errorf("with %v a key gets %d, want %d", c.flags, got, c.key)
		}
		if got := postStatus(adminapi.PathForget, `{"names":["x"]}`); got != c.forget {
			t.Errorf("with %v a member to forget gets %d, want %d", c.flags, got, c.forget)
		}
		if status, _ := fetch(t, "http://"+node.Admin+"/console/state"); status != http.StatusOK {
			t.Errorf("with %v the console gets %d, want 200", c.flags, status)
		}
	}
}
