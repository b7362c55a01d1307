package gateway_test

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
)

// Rejected bodies count toward address limits, in buckets that valid requests do not use.
func TestRejectedBodiesAreChargedByAddress(t *testing.T) {
	for _, count := range []string{"", ", count: [200]"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, `
limits:
  address: {key: client.ip, limit: 2/h`+count+`}
  account: {key: body.username, limit: 100/h}
routes:
  login: {upstreams: ["http://up"], limits: [address, account]}
`, hosts{"up": http.HandlerFunc(hello)})
			const bad, good = `{"other": 1}`, `{"username": "ann"}`
			var got []int
			for _, body := range []string{bad, bad, bad, good, good, good} {
				res, _ := r.do("POST", "/", body, "Content-Type", "application/json")
				got = append(got, res.StatusCode)
			}
			if want := []int{400, 400, 429, 200, 200, 429}; !slices.Equal(got, want) {
				t.Errorf("with %q: %v, want %v", count, got, want)
			}
		})
	}
}
