package admit_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/cluster/clustertest"
)

// Invalid credentials are charged only to limits that count 401, and /v1/auth serves no route with count.
func TestCountWithInvalidCredentials(t *testing.T) {
	for _, a := range adapters() {
		synctest.Test(t, func(t *testing.T) {
			h, err := a.open(t, `
identities: {keys: KEYS, anonymous: deny}
limits: {paid: {key: client.ip, limit: quota 1, count: [2xx]}, failed: {key: client.ip, limit: quota 2, count: [401]}}
routes: {web: {upstreams: [http://up], limits: [paid, failed]}}`, clustertest.Start(t, "a").Node("a"))
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range []string{"401", "401", "429 denied by failed"} {
				if a.name == "auth" {
					want = "404"
				}
				if got := summarize(send(t.Context(), h, "key=wrong")); !strings.HasPrefix(got, want) {
					t.Errorf("%s: got %s, want %s", a.name, got, want)
				}
			}
		})
	}
}
