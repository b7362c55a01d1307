// Package rls replaces Envoy's ratelimit service and reads its configuration. It serves
// envoy.service.ratelimit.v3.RateLimitService over gRPC, and POST /json.
//
// Put YAML files like this in a directory, and run noria serve --rls-config DIR:
//
//	domain: messaging
//	descriptors:
//	  - key: to_number
//	    rate_limit: {unit: day, requests_per_unit: 1}
//
// This request gets 200, and then 429:
//
//	curl -i 127.0.0.1:8083/json -d '{"domain":"messaging",
//	    "descriptors":[{"entries":[{"key":"to_number","value":"2061111111"}]}]}'
//
// Point Envoy's rate_limit_service at --grpc. Existing health checks work: grpc.health.v1 for the
// service ratelimit, and GET /healthcheck (200 or 500) on --api.
//
// All files under DIR are read, whatever their names, and merged by domain. They reload on change
// or SIGHUP. Errors are logged with line and column, and keep the old rules active. Package
// descriptors defines matching.
//
// Costs that Envoy reports after the response are charged as a bounded overdraft; see CostsHeader.
//
// Differences from Envoy's service:
//
//   - A denied request is charged to no limit, unless its cost was already incurred.
//   - Buckets hold requests_per_unit tokens and refill steadily, unless the domain sets "algorithm:
//     fixed_window". After a denial, duration_until_reset is the retry delay, not the time until
//     full.
//   - Non-UTF-8 values get a decision, not an error.
//   - Responses always have dynamic metadata, and headers unless Headers.Off is set.
//   - is_negative_hits refunds up to a full bucket, and only if no other descriptor is denied. Any
//     client may refund.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package rls
