// Package rls is a replacement for Envoy's ratelimit service, and reads its configuration. It serves
// envoy.service.ratelimit.v3.RateLimitService over gRPC, and POST /json.
//
// This package is for building servers. Applications use transport/noria.
//
// Put your YAML files, or this one, into a folder:
//
//	domain: messaging
//	descriptors:
//	  - key: message_type
//	    value: marketing
//	    descriptors:
//	      - key: to_number
//	        rate_limit: {unit: day, requests_per_unit: 1}
//	  - key: to_number
//	    rate_limit: {unit: day, requests_per_unit: 100}
//
// and let one or more nodes serve them:
//
//	noria serve --rls-config DIR
//
// These requests show the answer that Envoy would get:
//
//	grpcurl -plaintext -d '{"domain":"messaging","descriptors":[{"entries":[
//	    {"key":"message_type","value":"marketing"},{"key":"to_number","value":"2061111111"}]}]}' \
//	  127.0.0.1:8081 envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit
//
//	curl -i 127.0.0.1:8083/json -d @request.json        # 200, and 429 the second time
//
//	{"overallCode": "OVER_LIMIT", "statuses": [{"code": "OVER_LIMIT", "currentLimit": {"requestsPerUnit": 1, "unit": "DAY"},
//	  "durationUntilReset": "86399.9s"}], "responseHeadersToAdd": [{"key": "Retry-After", "value": "86400"}, ...], ...}
//
// In Envoy, set the cluster of rate_limit_service to the address of --grpc. Existing health checks still work:
// grpc.health.v1 answers for the service ratelimit, and GET /healthcheck at --api returns 200 or 500.
//
// Every file in DIR and below it is read, regardless of its name. Files with the same domain are merged. A changed
// file is read again, and so are all files at SIGHUP. If a file has an error, the log has its line and column, and
// the old rules stay in use. Package descriptors defines which limit applies to a request.
//
// Envoy can send the cost of a request after the answer, for costs that are known only from the answer. Such a cost is charged
// in full, even if the limit has less left. CostsHeader documents how a Service recognizes it.
//
// Some behaviour differs from Envoy's ratelimit service:
//
//   - A request that one limit denies is charged to no limit, unless its cost was already incurred.
//   - A bucket holds requests_per_unit tokens and refills steadily. With "algorithm: fixed_window" beside domain, a bucket
//     counts by the clock, as in that service. After a denial, duration_until_reset is the time until a retry may succeed,
//     and not the time until the bucket is full.
//   - Values that are not UTF-8 get a decision. In that service they get an error.
//   - Answers always have dynamic metadata, and have response headers unless Headers.Off is set.
//   - is_negative_hits gives tokens back until the bucket is full, and only if no other descriptor of the request is
//     denied. Every client that may send requests may also give tokens back.
package rls
