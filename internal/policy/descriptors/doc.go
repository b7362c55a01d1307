// Package descriptors matches request descriptors against the configuration of Envoy's ratelimit
// service. It does no I/O and reads no clock.
//
// Each YAML document has a domain and a descriptor tree:
//
//	domain: messaging
//	algorithm: fixed_window          # an extension; the default is token_bucket
//	descriptors:
//	  - key: message_type
//	    value: marketing
//	    descriptors:
//	      - key: to_number
//	        rate_limit: {unit: day, requests_per_unit: 5}
//	  - key: path
//	    value: /files/*
//	    share_threshold: true
//	    rate_limit: {unit: minute, requests_per_unit: 100}
//
// A request's entries walk down the tree without backtracking. Each matches its key with the exact
// value, else the first matching wildcard, else no value. The last descriptor's limit, if any,
// applies. Each distinct entry list has its own bucket, except that share_threshold merges all
// values of a wildcard.
package descriptors
