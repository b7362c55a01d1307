// Package deployment has only tests. They replace all nodes of a large fleet in simulated time, under a load of ordinary limits,
// and count the messages of each node. The nodes and their gossip are real, and the network is that of package clustertest.
//
// docs/costs.md has the counts. For a fleet of another size:
//
//	go test ./cluster/internal/deployment -v -nodes 200
package deployment
