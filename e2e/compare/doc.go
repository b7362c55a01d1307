// Command compare benchmarks Noria and its usual alternatives in the same run:
//
//	make compare-users                            # cost per pod and latency, within 5 minutes
//	make compare-llm LITELLM=VENV                 # the LLM gateway next to LiteLLM's proxy
//	make compare                                  # peak throughput; writes results.md and results.json
//	cd e2e/compare && go run . -quick             # smoke test; ignore its figures
//	cd e2e/compare && go run . -only Redis        # only services with this text in their names
//	cd e2e/compare && go run . -only RESP -keep   # the Redis protocol, keeping the other results
//	cd e2e/compare && go run . faults             # failover and restart times
//
// docs/background/comparison.md describes the first two. The third measures peak throughput over loopback
// and the Redis protocol. The package's Go benchmarks measure in-process checks, synchronous durability,
// sliding window memory and message encoding. It is a separate module, so that users of Noria do not
// download the alternatives.
//
// Each round measures all candidates in a different order, so a temporary slowdown affects all of
// them. Ratios compare figures from the same round. Ctrl-C ends a run after the last complete round.
//
// A service consists of real processes, which run only during its part of each round. The tool builds
// noria and the Gubernator daemon, whose module is in the gubernator directory, and starts its own
// binary for the rest. It runs the redis-server on the PATH or, as root on Debian, installs one.
// Unavailable services are skipped, and the results give the reason.
//
// The tool needs Unix. Only Linux reports the CPU time of other processes, so on other systems the
// results contain only the tool's own.
package main
