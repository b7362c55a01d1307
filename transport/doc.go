// Package transport maps Noria's errors to gRPC codes, HTTP statuses and problem types. It is for
// building servers.
//
// Its subdirectories connect a node to the outside world. Applications start with one of these:
//
//	noria       embeds a node in a service, with rules for net/http and gRPC
//	client      calls a separate cluster
//	middleware  limits outgoing calls, and applies policy files
//	metrics     exports to Prometheus; traces exports to OpenTelemetry
//
// The command noria builds its server from the others:
//
//	api, redis, rls, gubernator, auth   the protocols of clients
//	gateway, admit                      the reverse proxy, and the policy's admission pipeline
//	callers, clusteradmin, console      administration
//	bearer, certs, keys, secret         credentials
//	peer                                gRPC between nodes
package transport
