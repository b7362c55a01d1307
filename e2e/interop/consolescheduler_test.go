package interop

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Every node's console shows a scheduler. Only admins see its tenants, whose names stay text.
func TestConsoleShowsScheduler(t *testing.T) {
	testtier.Long(t)
	const tenant = "<b>ann</b>"
	const policy = `identities: {keys: {file: keys.yaml}, anonymous: deny}
limits: {calls: {key: model, limit: 10/s}}
schedulers: {provider: {limits: [calls], tenant: identity.id}}
routes: {chat: {kind: openai, upstreams: [http://127.0.0.1:9009], scheduler: provider}}
`
	page := fmt.Sprintf("```yaml\n# noria.yaml\n%s```\n\n```yaml\n# keys.yaml\n- {sha256: %s, id: %q}\n```\n",
		policy, identity.HashKey("key"), tenant)
	b, nodes := openBrowser(t), startPageGateways(t, page)
	for _, n := range nodes {
		wantCall(t, nodes, "key", 1, http.StatusOK)
		b.do(map[string]any{"do": "open", "url": "http://" + n.Addr.Admin + "/console#schedulers", "width": 1280, "height": 860}, nil)
		if card := b.untilCard("scheduler-0", "provider", "Only admins").Cards["scheduler-0"]; strings.Contains(card, tenant) {
			t.Errorf("the tenant is visible without a token: %s", card)
		}
		b.do(map[string]any{"do": "unlock", "token": adminToken}, nil)
		wantCall(t, nodes, "key", 1, http.StatusOK)
		b.untilCard("scheduler-0", "demo", tenant, "100%")
	}
}
