// Package middleware rate-limits a Go service with net/http middleware, an http.RoundTripper, and
// gRPC server and client interceptors. The service lists each request's limits, and a Checker (an
// embedded node or a *client.Client) decides.
//
// This package is for applications.
//
// A service that embeds a node usually needs only the Rules of package noria, which build on this
// package. Use it directly with a remote cluster, for outbound requests, or for limits that Rules
// cannot express.
//
// HTTP applies several limits atomically: a request denied by one is not charged to the others.
// Each Met is one limit that applies to the request. This allows 2 requests per hour per API key,
// and 1,000 per second overall. Authenticate requests first, because clients can invent keys:
//
//	perKey, perAll := bucket.MustParseLimit("2/h"), bucket.MustParseLimit("1000/s")
//	limit, err := middleware.HTTP(middleware.Config{Checker: node}, func(r *http.Request) ([]middleware.Met, error) {
//		return []middleware.Met{
//			middleware.One("key", perKey, middleware.HashValue(r.Header.Get("X-Api-Key"))),
//			middleware.One("all", perAll, ""),
//		}, nil
//	})
//	if err != nil {
//		return err
//	}
//	return http.ListenAndServe("127.0.0.1:8000", limit(mux))
//
// A key's third request gets this response from any instance:
//
//	HTTP/1.1 429 Too Many Requests
//	Cache-Control: no-store
//	Content-Type: application/problem+json
//	Ratelimit: "key";r=0;t=1800, "all";r=999;t=1
//	Ratelimit-Policy: "key";q=2;w=3600, "all";q=1000;w=1
//	Retry-After: 1800
//	X-Ratelimit-Limit: 2
//	X-Ratelimit-Remaining: 0
//	X-Ratelimit-Reset: 3600
//	X-Ratelimit-Type: key
//
//	{"type":"urn:noria:problem:denied","title":"Too many requests","status":429,"detail":"Rate limit \"key\" (2/h) exceeded:
//	requested 1, remaining 0. Retry in 30m","limit":"2/h","denied_by":"key",
//	"retry_after_ms":1799732,"needed":1,"left":0}
//
// Config.Refuse customizes rejections. ByStatus counts only some responses, such as failed logins.
// Package rules reads limits from a policy file. See transport/noria/examples for chi, gin and
// echo.
//
// Put CORS middleware outside limit(mux), so that browser scripts can read rejections and
// preflights are not limited.
//
// The gRPC interceptors work the same way; see the UnaryServer example.
//
// RoundTripper, UnaryClient and StreamClient queue outbound requests in FIFO order. A request fails
// immediately if it would wait past its deadline.
package middleware
