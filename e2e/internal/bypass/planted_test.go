package bypass_test

import (
	"slices"
	"testing"

	"github.com/noriahq/noria/e2e/internal/planted"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The searches of the gate find the reversal of each fix.
func TestPlantedBugs(t *testing.T) {
	testtier.Long(t)
	const (
		targetFile, normalizeFile = "internal/admit/target/target.go", "internal/admit/target/normalize.go"
		routingFile, looseFile    = "internal/policy/routing.go", "internal/policy/loose.go"
		headersFile               = "internal/admit/callerheaders.go"

		ran, forged, unguarded = "ran", "client's identity header", "ran without its limit"
		admitted               = "adding loose has admitted"
	)
	var bugs []planted.Bug
	for _, b := range [][5]string{
		{"pathless-target", targetFile, `u.Opaque != "" || u.Path == "*" || u.Path == ""`, `!BUG && (OLD)`, ran},
		{"dots-change-route", targetFile, "!sameRoutes(c.match(Literal(path)), routing)", "!BUG && OLD", ran},
		{"dots-leave-prefix", targetFile, "leavesPrefix(routing.Route, readings.Depth)", "!BUG && OLD", ran},
		{"dots-change-limits", "internal/admit/request.go", "!q.hasOnePlacement(messages)", "!BUG && OLD", ran},
		{"head-skips-get", looseFile, `method == "HEAD"`, "!BUG && OLD", ran},
		{"method-case-matters", routingFile, "strings.ToUpper(method)", "map[bool]string{true: method, false: OLD}[BUG]", "sent"},
		{"method-case-matters", normalizeFile, "return upper", "if !BUG { OLD }", "sent"},
		{"loose-ignored-by-auth", "transport/auth/rules.go", "!r.Strict", "!BUG && OLD", unguarded},
		{"preflight-forwarded-whole", "internal/gateway/exchange.go", "preflight{x}.serve(w, r)", "if BUG { return r }\nOLD", "preflight"},
		{"preflight-keeps-query", "internal/gateway/preflight.go", `out.URL.RawQuery, out.URL.ForceQuery = "", false`, "if !BUG { OLD }", "query"},
		{"encoded-slash-in-parameter", targetFile, "c.policy.HasPathParams", "!BUG && OLD", ran},
		{"parameter-not-loose", looseFile, "return r.fillPath(path)", `if BUG { return "", "", false }` + "\nOLD", ran},
		{"identity-header-alias", headersFile, "fold(name[i]) != fold(other[i])", "OLD || BUG && name[i] != other[i]", forged},
		{"identity-header-kept", headersFile, "delete(h, name)", "if !BUG { OLD }", forged},

		{"loose-replaces-route", routingFile, "g.Others = g.othersWith(r)", "if !BUG { OLD }", unguarded},
		{"loose-routes-other-methods", routingFile, "(!c.Loose || !c.hasMethod(q.method))", "OLD && !(BUG && c.Loose)", admitted},
		{"loose-raises-max-body", targetFile, "len(g.Others) == 0", "BUG || OLD", admitted},
		{"override-ignored", routingFile, "g.Others = g.othersWith(c.readingOf(u, method))", "if !BUG { OLD }", unguarded},
		{"slashes-kept", "internal/admit/target/slashes.go", "return withPath(u, merged)", "if !BUG { OLD }", unguarded},
		{"path-header-kept", normalizeFile, "delete(h, name)", "if !BUG { OLD }", unguarded},
		{"shared-limit-charged-twice", "internal/policy/match.go", "i >= first", "!BUG && OLD", "charged 2 times"},
		{"other-host-accepted", "internal/policy/evasion.go", `guard == ""`, "BUG || OLD", unguarded},
		{"default-is-exact", looseFile, "!c.Loose && q.sentTo != nil && !c.sharesApplication(q.sentTo)", "BUG && !c.Loose || OLD", unguarded},
		{"form-ignored", targetFile, "policy.MayHaveForm(r.Method, r.Header)", "!BUG && OLD", unguarded},
		{"condition-is-exact", "internal/policy/conditionspelling.go", "q.route.Strict", "BUG || OLD", unguarded},
		{"spelling-skips-credentials", "internal/admit/request.go", "return is(other.Route)", "if BUG { return false }\nOLD", unguarded},
		{"post-meets-delete", looseFile, "(c.Loose || isForm)", "(BUG || OLD)", "a plain request"},
	} {
		bugs = append(bugs, planted.Bug{Name: b[0], File: b[1], Old: b[2], Text: b[3], Finding: b[4]})
	}
	binary, err := planted.Build(t.Context(), "../../..", "e2e/internal/bypass", t.TempDir(), bugs)
	if err != nil {
		t.Fatal(err)
	}
	for _, bug := range append(slices.CompactFunc(bugs, planted.IsSame), planted.Bug{Name: "none"}) {
		test := "^(TestNoRequestBypassesLimitsAtLength|TestNoPolicyHasBypassInGate)$"
		if bug.Finding == unguarded || bug.Finding == admitted { // the generated policies must find it on their own
			test = "^TestNoPolicyHasBypassInGate$"
		}
		if err := bug.Run(t.Context(), binary, "slow", "-test.run", test, "-test.failfast"); err != nil {
			t.Error(err)
		}
	}
}
