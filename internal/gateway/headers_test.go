package gateway_test

import (
	"net/http"
	"testing"
	"testing/synctest"
)

func TestNegativeUpstreamLimitsAreUnknown(t *testing.T) {
	names := []string{"Limit", "Remaining", "Limit-Tokens", "Remaining-Tokens"}
	for status, want := range map[int]string{http.StatusOK: "10000", http.StatusTooManyRequests: ""} {
		synctest.Test(t, func(t *testing.T) {
			s := newReservingCluster(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				for _, name := range names {
					w.Header().Set("X-Ratelimit-"+name, "-1")
				}
				w.WriteHeader(status)
			}), testPrices, "unit: llm_tokens, limit: quota 10000 per day", "llm: {reserve: estimate}")
			res, _ := s.gateways[0].do("POST", "/v1/chat/completions", `{"model":"m"}`, "X-User", "ann")
			for _, name := range names {
				if res.Header.Get("X-Ratelimit-"+name) == "-1" || res.Header.Get("X-Ratelimit-Limit-Tokens") != want {
					t.Fatalf("status %d: got %v, expected a limit of %q", status, res.Header, want)
				}
			}
		})
	}
}
