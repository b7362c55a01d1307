// Package deployment has only tests. They replace all nodes of a large fleet in simulated time, under a load of ordinary limits,
// and count the messages of each node. The nodes are real, and the network is that of package clustertest. Gossip is real
// too, unless -model-gossip is set.
//
// `make sim-large` runs the fleets whose counts stand in docs/background/costs.md. For a fleet of another size:
//
//	TEST_TIER=all go test ./cluster/internal/deployment -v -nodes 60
package deployment
