package bypass_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

// A plantedBug replaces old with text in a product file, where BUG says whether it is active.
// Adjacent entries with the same name are one bug.
type plantedBug struct{ name, file, old, text, finding string }

// The searches of the gate find the reversal of each fix.
func TestPlantedBugs(t *testing.T) {
	testtier.Long(t)
	const (
		targetFile, normalizeFile = "transport/internal/target/target.go", "transport/internal/target/normalize.go"
		routingFile, adviceFile   = "bucket/policy/routing.go", "bucket/policy/bypassadvice.go"
		headersFile               = "transport/internal/callerheaders/callerheaders.go"

		ran, forged, unguarded = "ran", "client's identity header", "ran without its limit"
		admitted               = "adding loose has admitted"
	)
	bugs := []plantedBug{
		{"pathless-target", targetFile, `u.Opaque != "" || u.Path == "*" || u.Path == ""`, `!BUG && (OLD)`, ran},
		{"dots-change-route", targetFile, "!sameRoutes(c.match(Literal(path)), routing)", "!BUG && OLD", ran},
		{"dots-leave-prefix", targetFile, "leavesPrefix(routing.Route, readings.Depth)", "!BUG && OLD", ran},
		{"dots-change-limits", "transport/admit/request.go", "!q.hasOnePlacement(messages)", "!BUG && OLD", ran},
		{"head-skips-get", "bucket/policy/loose.go", `method == "HEAD"`, "!BUG && OLD", ran},
		{"method-case-matters", routingFile, "q.exact = p.table.find(host, q.method, u.Path)", "if BUG { q.method = method }\nOLD", "sent"},
		{"method-case-matters", normalizeFile, "return upper", "if !BUG { OLD }", "sent"},
		{"loose-ignored-by-auth", "transport/auth/rules.go", "r.Loose", "!BUG && OLD", unguarded},
		{"preflight-forwarded-whole", "transport/gateway/exchange.go", "preflight{x}.serve(w, r)", "if BUG { return r }\nOLD", "preflight"},
		{"preflight-keeps-query", "transport/gateway/preflight.go", `out.URL.RawQuery, out.URL.ForceQuery = "", false`, "if !BUG { OLD }", "query"},
		{"encoded-slash-in-parameter", targetFile, "c.policy.HasPathParams", "!BUG && OLD", ran},
		{"parameter-not-loose", "bucket/policy/loose.go", "return r.fillPath(path)", `if BUG { return "", "", false }` + "\nOLD", ran},
		{"identity-header-alias", headersFile, "fold(name[i]) != fold(other[i])", "OLD || BUG && name[i] != other[i]", forged},
		{"identity-header-kept", headersFile, "delete(h, name)", "if !BUG { OLD }", forged},

		{"loose-replaces-route", routingFile, "g.Others = g.othersWith(r)", "if !BUG { OLD }", unguarded},
		{"loose-routes-other-methods", routingFile, "!c.hasMethod(q.method)", "!BUG && OLD", unguarded},
		{"loose-raises-max-body", targetFile, "len(g.Others) == 0", "BUG || OLD", admitted},
		{"override-ignored", routingFile, "g.Others = g.othersWith(c.readingOf(u, q.method))", "if !BUG { OLD }", unguarded},
		{"slashes-kept", "transport/internal/target/slashes.go", "return withPath(u, merged)", "if !BUG { OLD }", unguarded},
		{"script-name-kept", normalizeFile, "len(name) == len(variable)", "!BUG && OLD", unguarded},
		{"shared-limit-charged-twice", "bucket/policy/match.go", "i >= first", "!BUG && OLD", "charged 2 times"},
		{"advisory-ignores-hosts", adviceFile, "isOwn(host) && r.Loose", "BUG && !isOwn(host) || OLD", unguarded},
	}
	binary := filepath.Join(t.TempDir(), "bypass.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-c", "-overlay", overlay(t, bugs), "-o", binary)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	sameName := func(a, b plantedBug) bool { return a.name == b.name }
	for _, bug := range append(slices.CompactFunc(bugs, sameName), plantedBug{name: "none"}) {
		test := "^(TestNoRequestBypassesLimits|TestNoPolicyHasBypass)$"
		if bug.finding == unguarded { // the generated policies must find it on their own
			test = "^TestNoPolicyHasBypass$"
		} else if bug.finding == admitted { // few requests depend on it
			test = "^TestNoPolicyHasBypassInGate$"
		}
		run := exec.CommandContext(t.Context(), binary, "-test.run", test, "-test.failfast")
		run.Env = append(os.Environ(), "PLANTED_BUG="+bug.name, "TEST_TIER=slow")
		out, err := run.CombinedOutput()
		if isFound := err != nil && strings.Contains(string(out), bug.finding); isFound != (bug.finding != "") {
			t.Errorf("bug %s, want the finding %q:\n%s", bug.name, bug.finding, out)
		}
	}
}

// overlay returns the file for go build -overlay. PLANTED_BUG selects the active bug at run time.
func overlay(t *testing.T, bugs []plantedBug) string {
	t.Helper()
	dir, replace := t.TempDir(), map[string]string{}
	for _, bug := range bugs {
		original, err := filepath.Abs(filepath.Join("../../..", bug.file))
		if err != nil {
			t.Fatal(err)
		}
		edited := filepath.Join(dir, strings.ReplaceAll(bug.file, "/", "-"))
		source, err := os.ReadFile(edited)
		if err != nil {
			source, err = os.ReadFile(original)
			source = []byte(strings.Replace(string(source), "import (", "import (\nplantedos \"os\"", 1))
		}
		if err != nil || strings.Count(string(source), bug.old) != 1 {
			t.Fatalf("bug %s: %s must have %q once (%v)", bug.name, bug.file, bug.old, err)
		}
		text := strings.NewReplacer("OLD", bug.old, "BUG", `(plantedos.Getenv("PLANTED_BUG") == "`+bug.name+`")`).Replace(bug.text)
		write(t, edited, []byte(strings.Replace(string(source), bug.old, text, 1)))
		replace[original] = edited
	}
	content, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "overlay.json"), content)
	return filepath.Join(dir, "overlay.json")
}

func write(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}
