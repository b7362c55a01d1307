package interop

import (
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const banPolicy = `identities: {keys: {}, anonymous: deny}
limits:
  calls: {key: identity.id, limit: sliding 2 per 10m ban 15m to 1d}
routes:
  openai: {upstreams: [http://127.0.0.1:9009], limits: [calls]}
`

// An admin finds a banned caller, raises her amount without losing the ban rule, and lifts her ban.
func TestConsoleBan(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	b, nodes := openBrowser(t), startPageGateways(t, "```yaml\n# noria.yaml\n"+banPolicy+"```\n")
	b.do(map[string]any{"do": "open", "url": "http://" + nodes[0].Addr.Admin + "/console", "width": 1280}, nil)
	b.until("how to log in", func(s *pageState) bool { return strings.Contains(s.Desk, "Unlock with a token") })
	b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
	b.untilCard("limits", "2 per 10m (sliding), ban 15m to 1d")
	key := b.createKey("ann", "acme")
	for _, status := range []int{http.StatusOK, http.StatusOK, http.StatusTooManyRequests} {
		wantCall(t, nodes, key, 1, status)
	}
	b.click(`nav a[href="#callers"]`)
	b.untilCard("limits", "2 of 2, banned")
	b.review("bans")
	b.find("ann")
	b.untilCard("limits", "Banned until", "Strikes", "1, expiring in")
	b.review("ban")

	b.click(`[data-limit=calls] [data-kind=set]`)
	b.fill("amount", "10")
	b.review("ban-amount")
	b.send("sliding 10 per 10m ban 15m to 1d")
	b.closeForm()
	wantCall(t, nodes, key, 1, http.StatusTooManyRequests)

	b.click(`[data-limit=calls] [data-kind=reset]`)
	b.send("spent 0, not banned")
	b.closeForm()
	b.untilCard("limits", "0 of 10", "Grant")
	wantCall(t, nodes, key, 1, http.StatusOK)
}
