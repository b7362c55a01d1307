package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
)

// fleet has the settings of the command fleet.
type fleet struct {
	nodes     int
	gateways  int
	base      int // first port of the first node; 0 for the default ports
	freePorts bool
	redis     bool
	wait      time.Duration
	peerWait  time.Duration
	front     front
	file      string
	secure    string // folder of config init --tls, "" for none
	demo      bool
	show      *show          // nil without demo
	policy    *policy.Policy // nil for none
	telemetry telemetry
	logging   logging
	out       output
}

// newFleet returns the command fleet.
func newFleet(p *process) *cobra.Command {
	var f fleet
	cmd := &cobra.Command{
		Use:   "fleet",
		Short: "Run several nodes in one process, to try things out",
		Long: `Runs several nodes in one process on this machine until SIGINT, SIGTERM or SIGHUP. They form a cluster as those of serve do.

Those of --gateways come after the others: they hold no keys, and ask the nodes that do.

The first node has the ports that serve has by default, and each further one ports that are higher by 10.`,
		Example: `  noria fleet
  noria fleet --nodes 5 --free-ports
  noria fleet --nodes 3 --gateways 6
  noria fleet --upstream http://127.0.0.1:9000 --limit 10/s
  noria fleet --config noria.yaml
  noria config init --tls && noria fleet --secure secure
  noria fleet --demo`,
		Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), p) },
	}
	own := section{flags: cmd.Flags(), name: "fleet"}
	own.add("nodes", "nodes", "`NUMBER` of nodes", of(&f.nodes, "number", "3", whole(1, 50)))
	own.add("gateways", "gateways", "`NUMBER` of additional nodes that hold no keys", of(&f.gateways, "number", "0", whole(0, 50)))
	own.add("base-port", "base_port", "first `PORT` to use instead of the usual ones: +0 gateway, +1 gRPC, +2 admin, +3 HTTP API, +4 Redis, +6 gossip, +7 peers", of(&f.base, "port", "", whole(1, 65535-1000)))
	own.toggle("free-ports", "free_ports", "use any free ports", &f.freePorts)
	own.toggle("redis", "redis", "also open ports for clients of Redis, beginning with 6379", &f.redis)
	own.toggle("demo", "demo", "gateways with a sample policy, in front of a small upstream that speaks as language models do", &f.demo)
	own.add("config", "config", "YAML `FILE` with the policy of all nodes' gateways", of(&f.file, "file", "", text))
	own.add("secure", "secure", "`DIR` that \"noria config init --tls\" made, with certificates, keys and tokens of the nodes", of(&f.secure, "folder", "", text))
	own.add("wait", "wait", "maximum `TIME` to wait until all nodes agree", of(&f.wait, "duration", "30s", duration(time.Second, time.Hour)))
	node := section{flags: cmd.Flags(), name: "node"}
	node.add("peer-wait", "peer_wait", "`TIME`, beyond the measured round trips, that a check waits for a silent node before the limit's on_lost rule may admit it", of(&f.peerWait, "duration", "50ms", duration(time.Millisecond, time.Minute)))
	addFront(section{flags: cmd.Flags(), name: "gateway"}, &f.front)
	addLogging(section{flags: cmd.Flags(), name: "log"}, &f.logging, "error", "text")
	addOutput(section{flags: cmd.Flags(), name: "client"}, &f.out)
	return cmd
}

// run starts the nodes, prints their addresses once they agree, and serves until ctx ends.
func (f *fleet) run(ctx context.Context, p *process) error {
	p.surviveReaders()
	if err := f.prepare(p); err != nil {
		return err
	}
	if err := f.refuseTaken(p.env[envMake]); err != nil {
		return err
	}
	if f.demo {
		var err error
		if f.show, err = newShow(f.demoAddr()); err != nil {
			return err
		}
		f.policy = f.show.policy
	}
	all := make([]settings, f.nodes+f.gateways)
	for i := range all {
		all[i] = f.settings(i)
		all[i].version = p.stamps.version().Version
		if err := f.lock(&all[i]); err != nil {
			return err
		}
	}
	g, gctx := errgroup.WithContext(ctx)
	log := f.logging.logger(p.stderr)
	if f.show != nil {
		g.Go(func() error { return f.show.run(gctx, log) })
	}
	g.Go(func() error {
		nodes, err := startNodes(gctx, g, all, log)
		if err != nil || len(nodes) < len(all) {
			return err
		}
		if err := f.agree(gctx, nodes); err != nil || gctx.Err() != nil {
			return err
		}
		return f.out.print(p.stdout, f.data(nodes), f.screen(p.program, p.paint(p.stdout), nodes))
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if f.out.format == "text" {
		fmt.Fprintf(p.stdout, "\n%d nodes have left.\n", len(all))
	}
	return nil
}

// prepare checks which flag sets the policy, and reads the policy from the file of --config.
func (f *fleet) prepare(p *process) (err error) {
	f.telemetry = telemetry{p.env, p.stderr}
	switch {
	case f.demo && f.front.upstream != nil, f.demo && f.file != "", f.file != "" && f.front.upstream != nil:
		return usagef("want one of --demo, --config and --upstream")
	case f.file != "":
		var b []byte
		if b, err = readFile(f.file); err != nil {
			return err
		}
		var in contents
		if in, err = checkFile(f.file, b, p.env); err != nil {
			return err
		}
		if len(in.settings) > 0 {
			return usagef("%s sets %s: a fleet takes a policy and nothing else from a file", f.file, in.settings[0].field)
		}
		f.policy = in.policy
		err = in.misplaced(pflag.NewFlagSet("", pflag.ContinueOnError), f.file) // the nodes open the files that it names
	}
	return err
}

// startNodes starts a node for each of the given settings, and runs it in g. Each further node joins the first one. If ctx ends,
// startNodes returns only the nodes that it has started.
func startNodes(ctx context.Context, g *errgroup.Group, all []settings, log *slog.Logger) ([]*server, error) {
	var nodes []*server
	for i, s := range all {
		if i > 0 {
			select {
			case <-nodes[0].node.Opened():
				s.join = []string{nodes[0].addresses()[portGossip]}
			case <-ctx.Done():
				return nodes, nil
			}
		}
		n, err := newServer(s, log) //nolint:contextcheck // it sends traces until it is stopped, and not until ctx ends
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
		g.Go(func() error { return n.run(ctx) })
	}
	return nodes, nil
}

// settings returns the settings of the node at index i, except for the addresses that it joins.
func (f *fleet) settings(i int) settings {
	s := settings{
		name: "node-" + strconv.Itoa(i+1), label: "fleet", maxKeys: 1_000_000,
		peerWait: f.peerWait, drain: drain{timeout: 5 * time.Second, old: unsaid}, front: f.front, policy: f.policy, telemetry: f.telemetry, bounds: usualBounds(),
	}
	if s.role = cluster.RoleHolder; i >= f.nodes {
		s.role = cluster.RoleGateway
	}
	for id, one := range portTable() {
		first := one.number
		if portID(id) == portRedis && f.redis {
			first = one.wanted
		}
		number := first + 10*i
		switch {
		case first == 0: // closed
			continue
		case f.freePorts:
			number = 0
		case f.base != 0:
			number = f.base + one.offset + 10*i
		}
		s.listen[id] = net.JoinHostPort("127.0.0.1", strconv.Itoa(number))
	}
	return s
}

// agree blocks until all nodes know the same members and together hold all partitions.
func (f *fleet) agree(ctx context.Context, nodes []*server) error {
	ctx, cancel := context.WithTimeout(ctx, f.wait)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		why := disagreement(nodes)
		if why == "" {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return &exit{status: statusFailed, err: fmt.Errorf("after %s the nodes do not agree: %s", f.wait, why)}
			}
			return nil // stopped
		}
	}
}

// disagreement returns the first reason why the nodes do not agree, or "" if they do.
func disagreement(nodes []*server) string {
	var first cluster.Status
	held, all := 0, 0
	for i, n := range nodes {
		s := n.node.Status()
		if i == 0 {
			first = s
		}
		switch {
		case !s.Ready:
			return n.settings.name + " is not ready"
		case len(s.Members) != len(nodes):
			return fmt.Sprintf("%s knows %d members", n.settings.name, len(s.Members))
		case s.Epoch != first.Epoch:
			return fmt.Sprintf("%s has another ring than %s", n.settings.name, nodes[0].settings.name)
		}
		held += s.Partitions
	}
	for _, m := range first.Members {
		all += m.Partitions
	}
	if held != all {
		return fmt.Sprintf("%d of %d partitions have a holder", held, all)
	}
	return ""
}
