// Package transport connects a node to the outside world. Applications start with one of its
// subdirectories:
//
//	noria       embeds a node in a service, with rules for net/http and gRPC
//	client      calls a separate cluster
//	middleware  limits outgoing calls, and applies policy files
//	metrics     exports to Prometheus
//
// The others are the wire protocols of the command noria:
//
//	api, redis, rls, gubernator, auth  for clients
//	peer, secret                       between nodes
package transport

import "github.com/noriahq/noria/internal/failure"

// ErrUndecided means that the key's holder did not respond in time, so the caller may be within its
// limit. It represents bucket.Decision.Undecided where a call can only succeed or fail.
var ErrUndecided = failure.ErrUndecided
