package chaoscmd

import (
	"fmt"
	"strings"

	"github.com/noriahq/noria/internal/chaos"
)

// longHelp is a format string that takes planList.
const longHelp = `Starts a local cluster and sends it requests while nodes join, leave, crash, stall or lose their network. With --exec,
the nodes are replicas of your own service. The report shows the worst observed value for each guarantee, and two verdicts:

  no over-admission     No limit is exceeded. Counts only tokens that were provably admitted within a time window.
  no false rejections   Counts rejections, including degraded ones, for which an ideal bucket had enough tokens throughout
                        the request. Excludes nodes without quorum, deadlines that expire while a holder (the key's owner)
                        is unresponsive, and state loss that the limit's durability allows.

Use --random, a YAML plan file, or one of these built-in plans. Size flags override the plan. --print-plan prints it,
which makes a good template.

%s
In --exec, {port} stands for a free HTTP port, {name} for the replica's name, {gossip} for a free gossip address, and {seeds}
for that address and those of the running replicas. In --url, --header and --data, {key} stands for the caller. On Linux,
each caller also has its own loopback address.

Network partitions, firewalls, delay and packet loss require --netns, which gives each node its own network namespace and
leaves the host's network unchanged. It needs Linux, and either unprivileged user namespaces or root.

--history records all calls for "noria judge". That checker is unaware of the faults, so it also reports overshoot that a
limit's durability allows after a crash, and rejections due to tokens lost in a fault.

Slow steps extend the run, by at most the larger of 5 minutes and its duration. A failed or skipped step fails the run.

Exit status: 0 all guarantees held, 1 violation, step not done or interrupted run, 2 invalid usage or plan, 3 the cluster
did not start. All nodes and namespaces are always cleaned up.`

const examples = `  noria chaos --plan churn
  noria chaos --exec 'PORT={port} SEEDS=127.0.0.1:7946 ./shop' --url 'http://127.0.0.1:{port}/orders' --limit 10/m
  noria chaos --random --seed 7 --print-plan > plan.yaml
  noria chaos --plan plan.yaml --report chaos.html --history calls.jsonl
  noria chaos --random --netns --duration 2m --output json`

func planList() string {
	var list strings.Builder
	for _, name := range chaos.BuiltInNames() {
		plan, _ := chaos.BuiltIn(name) // the name is valid
		summary, _, _ := strings.Cut(string(plan), "\n")
		fmt.Fprintf(&list, "  %-20s %s\n", name, strings.TrimPrefix(summary, "# "))
	}
	return list.String()
}
