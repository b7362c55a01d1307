// Command compare measures Noria and the rate limiters that are its usual alternatives, all in the same run:
//
//	make compare                                  # half an hour; writes results.md, results.json, plots and the README's table
//	make compare-users                            # only the first section and the README's table, within 9 minutes
//	cd e2e/compare && go run . -quick             # does it still run? its figures mean nothing
//	cd e2e/compare && go run . -only Redis        # some services alone
//	cd e2e/compare && go run . -only RESP -keep   # those over Redis' protocol, beside the other results of before
//
// It is a separate module, so that users of Noria do not download the others. Each round measures all candidates in a
// different order, so a machine that is slow for a while affects all of them. Ratios are formed from figures of the
// same round. The median of a target's ratios decides whether it is met.
//
// There are four kinds of measurements: a service with 100,000 users under ordinary limits, other loads on whole services over
// loopback, checks within the process, and the growth of costs with the number of keys. A service consists of real processes, which
// run only during that service's part of each round. For built-in services, the tool runs its own binary as a child process.
// For the others it builds noria, and the daemon of Gubernator, whose module is in the folder gubernator. All services are
// called by the same code. The callers of the first kind, and those of Node.Check, run in processes that stand for the instances of
// a service. All others run in the tool's process.
//
// The tool measures growth first, which takes at most a quarter of the time. With the largest number of
// keys, a process is filled like a node of a fleet, including replicas, to measure the pauses caused by garbage
// collections and growing tables. Ctrl-C ends a run after the last complete round.
//
// The tool does not contain Redis: it runs the redis-server on the PATH or, as root on Debian, installs one. Services
// that are not available are skipped, and the results give the reason. An example is throttlecrab-server, which cargo installs.
//
// It needs a Unix. Only Linux reports the processor time of other processes, so on other systems the
// results contain only its own.
package main
