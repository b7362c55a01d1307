// Package descriptors finds the limit of a request's descriptor in the configuration of Envoy's ratelimit service.
//
// This package is for building servers. Applications use transport/noria.
//
// A document in a file has one domain and a tree of descriptors. Each descriptor has a key, and may have a value:
//
//	domain: messaging
//	algorithm: fixed_window          # an extension; the default are buckets that refill steadily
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
// A request's descriptor is a list of entries, which lead down the tree. Each entry leads to the descriptor with its
// key and value. If there is none, it leads to the first descriptor in the file that has the entry's key and a value
// with * that matches. If that does not exist either, it leads to the descriptor that has the entry's key and no value.
// There is no backtracking. The limit is that of the descriptor of the last entry, if it has one. Each different list
// of entries has its own bucket, except that all values that match a * with share_threshold count as the same.
//
// The package does no I/O and reads no clock.
package descriptors
