// Package chaos injects faults into a fleet while clients send requests, and judges whether the fleet kept its
// promises.
//
// This package is for applications.
//
// It is part of the product: the command noria chaos runs it, so it must not depend on test code.
//
// A Plan has the size of the fleet, the limits of the keys, the rate of requests, and the faults with their times:
// nodes join, leave, are killed, restarted, frozen, throttled, deployed and cut off, fill or lose their disks, or die all at
// once. Run carries it out on a Fleet and records each request,
// with the times of the call and of the answer. Judge then returns a Verdict. For each kind of fault, the verdict shows the
// time window that comes nearest to breaking its limit. Faults in a window allow additional tokens (rules.go has the table).
// It also counts the requests that were refused although their limits had the tokens (excuses.go has the exceptions), and
// summarizes the answers around each fault.
//
// Judge reports no false violations of a limit. A request counts for a window only if its call and its answer were both
// inside the window, and it counts as admitted only if a client saw it admitted. A refusal counts as wrong only if
// it is wrong in every order of the other requests.
//
// # Fleets
//
// Serve returns a Fleet of noria serve processes. Service returns one of your own HTTP service's replicas. For other
// systems, implement Fleet: six methods that start, end, freeze and ask one of its nodes, and Close. If possible, implement Cutter, AllChecker,
// Locator, Settler, Saver, Firewall and DiskFiller too. The example shows how.
//
// Everything is bounded: the plan limits the rate and the number of requests, and every wait has a deadline. When a
// Fleet's Close has returned, its processes and networks are gone.
package chaos
