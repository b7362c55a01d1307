// Package middleware applies limits to the requests of a Go service: as net/http middleware, as an http.RoundTripper
// for clients, and as gRPC interceptors for both sides. A Checker decides on the requests. It is a node in the same
// process, or a client of a cluster. A function of the service lists the limits of each request.
//
// This package is for applications.
//
// A service that embeds a node usually needs only the Rules of package noria, which are built on this package. Use it directly with a
// remote cluster, for outbound requests, or for limits that Rules cannot express.
//
// HTTP applies several limits together. This service embeds a node. Each API key may send 2 requests an hour,
// and all keys together 1,000 a second:
//
//	perKey, perAll := bucket.Limit{Tokens: 2, Per: time.Hour, Burst: 2}, bucket.Limit{Tokens: 1000, Per: time.Second, Burst: 1000}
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
// The third request with the same key gets this answer, at any instance of the service:
//
//	$ curl -i -H 'X-Api-Key: k1' http://127.0.0.1:8000/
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
// A service whose errors have a form of their own writes them with Config.Refuse:
//
//	config.Refuse = func(w http.ResponseWriter, r *http.Request, why middleware.Refusal) {
//		http.Error(w, `{"error":"`+why.Title+`"}`, why.Status)
//	}
//
// ByStatus counts only some responses, such as failed logins.
//
// Put middleware for CORS around limit(mux): scripts in browsers can then read refusals, and preflights meet no
// limit.
//
// The folder transport/noria/examples shows the same in chi, gin and echo.
//
// A request that one limit denies is not charged to the others. A service without an embedded node uses a
// *client.Client as the Checker. Package rules reads the limits from a policy file. The gRPC interceptors work in the
// same way:
//
//	limit, err := middleware.UnaryServer(middleware.Config{Checker: node}, func(ctx context.Context, method string) ([]middleware.Met, error) {
//		return []middleware.Met{middleware.One("method", perMethod, method)}, nil
//	})
//	server := grpc.NewServer(grpc.ChainUnaryInterceptor(limit))
//
//	$ grpcurl -plaintext 127.0.0.1:8001 grpc.health.v1.Health/Check
//	ERROR:
//	  Code: ResourceExhausted
//	  Message: Rate limit "method" (2/h) exceeded: requested 1, remaining 0. Retry in 30m
//	  Details:
//	  1)	{"@type": "type.googleapis.com/google.rpc.QuotaFailure", "violations": [{"subject": "method", "description": "2/h"}]}
//	  2)	{"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "1799.891882134s"}
//
// For clients there are RoundTripper, UnaryClient and StreamClient. They let requests wait for their turn in the order in which
// they came. A request whose deadline would end before its turn fails at once.
package middleware
