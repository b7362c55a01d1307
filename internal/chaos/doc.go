// Package chaos injects faults into a cluster under load, and verifies its guarantees.
//
// It implements noria chaos, so it must not depend on test code.
//
// A Plan describes the cluster, limits, load and fault schedule. Run executes it on a Fleet (the
// cluster under test) and records a History. Judge checks the history and returns a Verdict with
// one Promise (a verified guarantee) per line. The verdict shows each fault kind's worst time
// window, the false rejections, and the responses around each fault. See allowance.go for the extra
// tokens that faults allow, and exemptions.go for the rejections that they excuse.
//
// Judge reports no false limit violations. A request counts in a window only if it began and ended
// there and a client saw it admitted. A rejection is false only if no ordering of the other
// requests justifies it.
//
// # Clusters
//
// Serve runs noria serve processes, and Service runs replicas of your HTTP service. For other
// systems, implement Fleet as in the example and, where possible, Cutter, AllChecker, Locator,
// Settler, Saver, Firewall and DiskFiller.
//
// The request rate, the request count and every wait are bounded. Closing a Fleet removes its
// processes and networks.
package chaos
