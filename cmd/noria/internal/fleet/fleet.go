// Package fleet implements noria fleet, which runs a trial cluster in one process.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/pki"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy"
)

// Fleet holds the command's settings.
type Fleet struct {
	Nodes     int
	gateways  int
	Base      int // first port of the first node; 0 for the default ports
	freePorts bool
	Redis     bool
	wait      time.Duration
	peerWait  time.Duration
	gateway   settings.Gateway
	file      string
	secure    string // directory from config init --tls, or ""
	demo      bool
	backend   *demoBackend   // nil without demo
	policy    *policy.Policy // nil for none
	telemetry settings.Telemetry
	logging   cli.Logging
	out       cli.Output
}

// NewFleet returns the fleet command.
func NewFleet(p *cli.Process) *cobra.Command {
	var f Fleet
	cmd := &cobra.Command{
		Use:   "fleet",
		Short: "Run a local test cluster in one process",
		Long: `Runs several nodes in one local process until SIGINT, SIGTERM or SIGHUP. They form a cluster just as "noria serve" nodes do.

The first node uses the default ports, and each subsequent node adds 10. Nodes added by --gateways come last; they hold no
keys and forward checks to the others.`,
		Example: `  noria fleet
  noria fleet --nodes 5 --free-ports
  noria fleet --nodes 3 --gateways 6
  noria fleet --upstream http://127.0.0.1:9000 --limit 10/s
  noria fleet --config noria.yaml
  noria config init --tls && noria fleet --secure secure
  noria fleet --demo`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), p) },
	}
	own := cli.Section{Flags: cmd.Flags(), Name: "fleet"}
	own.Add("nodes", "nodes", "`NUMBER` of nodes", cli.Of(&f.Nodes, "number", "3", cli.IntRange(1, 50)))
	own.Add("gateways", "gateways", "`NUMBER` of additional nodes that hold no keys",
		cli.Of(&f.gateways, "number", "0", cli.IntRange(0, 50)))
	own.Add("base-port", "base_port",
		"base `PORT` that replaces the default ports: +0 gateway, +1 gRPC, +2 admin, +3 HTTP API, +4 Redis, +6 gossip, +7 peers",
		cli.Of(&f.Base, "port", "", cli.IntRange(1, 65535-1000)))
	own.Toggle("free-ports", "free_ports", "pick free ports automatically", &f.freePorts)
	own.Toggle("redis", "redis", "also open Redis protocol ports, starting at 6379", &f.Redis)
	own.Toggle("demo", "demo", "run gateways with a sample policy in front of a mock LLM upstream", &f.demo)
	own.Add("config", "config", "YAML policy `FILE` for every node's gateway", cli.Of(&f.file, "file", "", cli.Text))
	own.Add("secure", "secure", "`DIR` of certificates, keys and tokens created by \"noria config init --tls\"",
		cli.Of(&f.secure, "folder", "", cli.Text))
	own.Add("wait", "wait", "maximum `TIME` to wait for the cluster to converge",
		cli.Of(&f.wait, "duration", "30s", cli.Duration(time.Second, time.Hour)))
	node := cli.Section{Flags: cmd.Flags(), Name: "node"}
	node.Add("peer-wait", "peer_wait",
		"`TIME` a check waits for an unresponsive peer, beyond measured round trips, before the limit's on_lost rule may admit it",
		cli.Of(&f.peerWait, "duration", "50ms", cli.Duration(time.Millisecond, time.Minute)))
	settings.AddGateway(cli.Section{Flags: cmd.Flags(), Name: "gateway"}, &f.gateway)
	cli.AddLogging(cli.Section{Flags: cmd.Flags(), Name: "log"}, &f.logging, "error", "text")
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &f.out)
	return cmd
}

// run starts the nodes, prints their addresses after convergence, and serves until ctx ends.
func (f *Fleet) run(ctx context.Context, p *cli.Process) error {
	p.IgnoreBrokenPipe()
	if err := f.prepare(p); err != nil {
		return err
	}
	if err := f.checkPortsFree(p.Env[EnvMake]); err != nil {
		return err
	}
	if f.demo {
		var err error
		if f.backend, err = newDemoBackend(f.DemoAddr()); err != nil {
			return err
		}
		defer f.backend.close()
		f.policy = f.backend.policy
	}
	all := make([]settings.Settings, f.Nodes+f.gateways)
	for i := range all {
		all[i] = f.Settings(i)
		all[i].Version = p.Stamps.Resolve().Version
		if err := f.applySecure(&all[i]); err != nil {
			return err
		}
	}
	g, gctx := errgroup.WithContext(ctx)
	log := f.logging.Logger(p.Stderr)
	if f.backend != nil {
		g.Go(func() error { return f.backend.run(gctx, log) })
	}
	g.Go(func() error {
		nodes, err := startNodes(gctx, g, all, log)
		if err != nil || len(nodes) < len(all) {
			return err
		}
		if err := f.awaitConvergence(gctx, nodes); err != nil || gctx.Err() != nil {
			return err
		}
		if f.backend != nil && f.out.Format == "text" { // JSON consumers expect unused buckets
			if err := sendFirstCalls(gctx, nodes[0].Addresses()[settings.PortHTTP]); err != nil && gctx.Err() == nil {
				log.Error("the demo has no callers to show", "err", err)
			}
		}
		return f.out.Print(p.Stdout, f.report(nodes), f.screen(p.Program, p.Colorizer(p.Stdout), nodes))
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if f.out.Format == "text" {
		fmt.Fprintf(p.Stdout, "\n%d nodes stopped.\n", len(all))
	}
	return nil
}

// prepare rejects conflicting policy flags and reads --config.
func (f *Fleet) prepare(p *cli.Process) (err error) {
	f.telemetry = settings.Telemetry{Env: p.Env, Stderr: p.Stderr}
	switch {
	case f.demo && f.gateway.Upstream != nil, f.demo && f.file != "", f.file != "" && f.gateway.Upstream != nil:
		return cli.Usagef("use only one of --demo, --config and --upstream")
	case f.file != "":
		var b []byte
		if b, err = settings.ReadFile(f.file); err != nil {
			return err
		}
		var in settings.Contents
		if in, err = server.CheckFile(f.file, b, p.Env); err != nil {
			return err
		}
		if len(in.Settings) > 0 {
			return cli.Usagef("%s sets %s, but noria fleet accepts only a policy in --config: remove the setting",
				f.file, in.Settings[0].Field)
		}
		f.policy = in.Policy
		err = in.CheckSecretPaths(pflag.NewFlagSet("", pflag.ContinueOnError), f.file) // the nodes open the files that it names
	}
	return err
}

// startNodes runs the nodes in g, joined to the first. If ctx ends, it returns those started so far.
func startNodes(ctx context.Context, g *errgroup.Group, all []settings.Settings, log *slog.Logger) ([]*server.Server, error) {
	var nodes []*server.Server
	for i, s := range all {
		if i > 0 {
			select {
			case <-nodes[0].Node.Opened():
				s.Join = []string{nodes[0].Addresses()[settings.PortGossip]}
			case <-ctx.Done():
				return nodes, nil
			}
		}
		n, err := server.New(s, log) //nolint:contextcheck // it sends traces until it is stopped, and not until ctx ends
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
		g.Go(func() error { return n.Run(ctx) })
	}
	return nodes, nil
}

// Settings returns node i's settings, except for its seeds.
func (f *Fleet) Settings(i int) settings.Settings {
	s := settings.Settings{
		Name: "node-" + strconv.Itoa(i+1), Label: "fleet", MaxKeys: 1_000_000,
		PeerWait: f.peerWait, Drain: settings.Drain{Timeout: 5 * time.Second},
		Gateway: f.gateway, Policy: f.policy, Telemetry: f.telemetry, Bounds: settings.DefaultBounds(),
	}
	s.State.IsOptional = true
	s.Role = cluster.RoleHolder
	if i >= f.Nodes {
		s.Role = cluster.RoleGateway
	}
	for id, one := range settings.PortTable() {
		first := one.Number
		if settings.PortID(id) == settings.PortRedis && f.Redis {
			first = one.OptInNumber
		}
		number := first + 10*i
		switch {
		case first == 0: // closed
			continue
		case f.freePorts:
			number = 0
		case f.Base != 0:
			number = f.Base + one.Offset + 10*i
		}
		s.Listen[id] = net.JoinHostPort("127.0.0.1", strconv.Itoa(number))
	}
	return s
}

// awaitConvergence blocks until the nodes agree on membership and hold all partitions.
func (f *Fleet) awaitConvergence(ctx context.Context, nodes []*server.Server) error {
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
				return &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("the cluster did not converge within %s: %s", f.wait, why)}
			}
			return nil // stopped
		}
	}
}

// disagreement explains why the nodes have not converged, or returns "".
func disagreement(nodes []*server.Server) string {
	var first cluster.Status
	held, all := 0, 0
	for i, n := range nodes {
		s := n.Node.Status()
		if i == 0 {
			first = s
		}
		switch {
		case !s.Ready:
			return n.Settings.Name + " is not ready"
		case len(s.Members) != len(nodes):
			return fmt.Sprintf("%s sees %d members", n.Settings.Name, len(s.Members))
		case s.Epoch != first.Epoch:
			return fmt.Sprintf("%s and %s have different rings", n.Settings.Name, nodes[0].Settings.Name)
		}
		for _, m := range s.Members {
			if m.ID == s.Node && m.Partitions != s.Partitions {
				return fmt.Sprintf("%s holds %d partitions instead of %d", n.Settings.Name, s.Partitions, m.Partitions)
			}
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

// applySecure loads a node's credentials and label from the --secure directory.
func (f *Fleet) applySecure(s *settings.Settings) error {
	if f.secure == "" {
		return nil
	}
	path := filepath.Join(f.secure, s.Name+".yaml")
	b, err := settings.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return cli.Usagef("--secure: %s does not exist: create it with \"noria config init --tls --dir %s %s\"", path, f.secure, s.Name)
	}
	if err != nil {
		return err
	}
	var fromFile settings.Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, &fromFile)
	in, err := settings.FromFile(flags, path, b, nil)
	if err == nil {
		err = in.CheckSecretPaths(flags, path)
	}
	if err != nil {
		return err
	}
	s.Guards, s.Label = fromFile.Guards, fromFile.Label
	return nil
}

// curlAuth returns curl options for the CA and the named token file, or "" without --secure.
func (f *Fleet) curlAuth(tokens string) string {
	if f.secure == "" {
		return ""
	}
	return " --cacert " + filepath.Join(f.secure, pki.FileCA) + ` -H "Authorization: Bearer $(cut -d' ' -f2 ` +
		filepath.Join(f.secure, tokens) + `)"`
}

func (f *Fleet) scheme() string {
	if f.secure == "" {
		return "http://"
	}
	return "https://"
}
