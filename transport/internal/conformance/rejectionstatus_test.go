package conformance

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// rejectingEntryPoints adds the handlers that write rejections in other ways to entryPoints.
func rejectingEntryPoints() map[string]func(*testing.T, *noria.Fleet) http.Handler {
	all := entryPoints()
	for name, fields := range map[string]string{
		"MCP": "kind: mcp,", "LLM": "kind: openai,", "custom rejection": "rejection: {json: '{}', html: Later},",
	} {
		all[name] = func(t *testing.T, f *noria.Fleet) http.Handler {
			return gatewayOf(admissionPolicy(t, "upstreams: [http://app], "+fields), f)
		}
	}
	all["/v1/auth"] = func(t *testing.T, f *noria.Fleet) http.Handler {
		h := must(auth.New(auth.Config{Policy: admissionPolicy(t, ""), Limiter: f.Node()}))
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.URL.Path = auth.Path + "site"
			h.ServeHTTP(w, r)
		})
	}
	all["WriteRejection"] = func(_ *testing.T, f *noria.Fleet) http.Handler {
		l := f.NamedLimiter("all", "1/h")
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			noria.WriteRejection(w, r, l.Take(r.Context(), "all", 1))
		})
	}
	return all
}

func gatewayOf(p *policy.Policy, f *noria.Fleet) http.Handler {
	upstream := func(http.RoundTripper) http.RoundTripper { return noContentUpstream{} }
	return must(gateway.New(gateway.Config{Policy: p, Limiter: f.Node(), Wrap: upstream}))
}

// toolCall returns a request that every entry point charges, with the given "Name: value" headers.
func toolCall(method, target string, headers ...string) *http.Request {
	r := httptest.NewRequest(method, target, strings.NewReader(`{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a"}}`))
	for _, h := range headers {
		if name, value, ok := strings.Cut(h, ": "); ok {
			r.Header.Set(name, value)
		}
	}
	return r
}

// Forward auth admits a GET on any 2xx, and caches store one, so no header may choose that status.
func TestOnlyPOSTIsRejectedWithin200(t *testing.T) {
	methods := []string{"GET", "HEAD", "PUT", "DELETE", "OPTIONS", "PATCH"}
	protocols := []string{
		"", "Content-Type: application/grpc", "Content-Type: application/grpc+proto", "Content-Type: application/grpc-web-text",
		"Content-Type: application/connect+json", "Connect-Protocol-Version: 1", "Accept: application/json, text/event-stream",
	}
	for name, open := range rejectingEntryPoints() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := open(t, noriatest.Start(t))
				addresses := 0
				status := func(r *http.Request, key string, isNewAddress bool) int {
					if r.Header.Set("Authorization", "Bearer "+key); isNewAddress {
						addresses++
						r.RemoteAddr = fmt.Sprintf("198.51.100.%d:1", addresses)
					}
					w := httptest.NewRecorder()
					h.ServeHTTP(w, r)
					return w.Code
				}
				for range 4 {
					status(toolCall("POST", "/"), validKey, false)
					status(toolCall("POST", "/"), "wrong", false)
				}
				for rejection, c := range map[string]struct {
					key          string
					isNewAddress bool
				}{"spent limit": {validKey, false}, "wrong key": {"wrong", true}, "many wrong keys": {"wrong", false}} {
					for _, method := range methods {
						want := status(toolCall(method, "/"), c.key, c.isNewAddress)
						for _, protocol := range protocols {
							if got := status(toolCall(method, "/", protocol), c.key, c.isNewAddress); got != want || got < 400 {
								t.Errorf("%s, %s with %q: got %d, and %d without the header", rejection, method, protocol, got, want)
							}
						}
					}
				}
			})
		})
	}
}
