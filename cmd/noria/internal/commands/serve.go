package commands

import (
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/bucket/nearest"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

func newServe(p *cli.Process) *cobra.Command {
	var (
		s    settings.Settings
		file string
	)
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: `Runs a node. On SIGINT or SIGTERM, it leaves the cluster gracefully; a second signal stops it immediately. SIGHUP triggers
a hot reload of the policy, tokens, keys and certificates, so closing the terminal does not stop the node.

Flags override environment variables, which override the --config file. The "ready" log line lists all listen addresses.

By default, all ports listen on loopback only. Exposing them to other machines requires a cluster secret (--secret-file, or
--peer-ca and --gossip-keyring), tokens or client certificates for callers (--api-token-file, --api-client-ca), and an
admin token (--admin-token-file). Generate these with "noria config init --tls", or pass --insecure to start without them.
The gateway (--http) is public and may be exposed without TLS, for example behind a load balancer that terminates TLS.`,
		Example: `  noria serve
  noria serve --name b --join 127.0.0.1:7946 --gossip :0 --peer :0 --api :0 --grpc :0 --admin :0
  noria serve --upstream http://127.0.0.1:9000 --limit "100/s burst 200" --key header.X-Api-Key
  noria serve --name gw-1 --role gateway --join 127.0.0.1:7946 --gossip :0 --peer :0 --api :0 --grpc :0 --admin :0
  noria serve --config secure/node-1.yaml --peer 10.0.0.1:7947 --gossip 10.0.0.1:7946 --join 10.0.0.2:7946
  noria serve --rls-config ratelimit/config
  noria serve --join dns://noria-gossip.default.svc:7946 --gossip 0.0.0.0:7946 --peer 0.0.0.0:7947 --advertise-gossip 10.0.0.7 --secret-file cluster.secret
  noria serve --config noria.yaml --state /var/lib/noria`,
		Args:        cli.ExactArgs(),
		Annotations: map[string]string{cli.ReloadsOnHangup: "true"},
		RunE:        func(cmd *cobra.Command, _ []string) error { return runServe(p, cmd, &s, file) },
	}
	settings.Add(cmd.Flags(), &s)
	cmd.Flags().SortFlags = false
	settings.AddConfig(cmd, &file)
	cmd.SetUsageFunc(printServeUsage)
	return cmd
}

// runServe runs a node. file is the --config path, or "".
func runServe(p *cli.Process, cmd *cobra.Command, s *settings.Settings, file string) error {
	p.IgnoreBrokenPipe()
	var in settings.Contents
	if file != "" {
		var err error
		if in, err = loadConfig(p, cmd.Flags(), file); err != nil {
			return err
		}
		s.Policy = in.Policy
	}
	s.Version, s.Telemetry = p.Stamps.Resolve().Version, settings.Telemetry{Env: p.Env, Stderr: p.Stderr}
	s.MembersDir.Home = settings.StateHome(p.Env)
	if s.RLS.Dir != "" {
		if err := s.RLS.ReadHeaders(p.Env); err != nil {
			return err
		}
	}
	log := s.Logging.Logger(p.Stderr)
	warnMisspelledEnv(p, log, cmd.Flags())
	return server.Serve(cmd.Context(), p, *s, in, log)
}

// loadConfig applies file to flags and returns its contents.
func loadConfig(p *cli.Process, flags *pflag.FlagSet, file string) (settings.Contents, error) {
	b, err := settings.ReadFile(file)
	if err != nil {
		return settings.Contents{}, err
	}
	in, err := settings.FromFile(flags, file, b, p.Env)
	if err != nil {
		return settings.Contents{}, err
	}
	return in, in.CheckPaths(flags, file)
}

func warnMisspelledEnv(p *cli.Process, log *slog.Logger, flags *pflag.FlagSet) {
	known := map[string]bool{}
	var names []string
	flags.VisitAll(func(f *pflag.Flag) {
		if env := cli.Annotation(f, cli.InEnv); env != "" {
			known[env] = true
			names = append(names, env)
		}
	})
	var set []string
	for env := range p.Env {
		if strings.HasPrefix(env, "NORIA_") && !known[env] {
			set = append(set, env)
		}
	}
	slices.Sort(set)
	for _, env := range set {
		// Dissimilar names belong to other programs, such as NORIA_SERVICE_HOST from Kubernetes.
		if near := nearest.To(env, names, 3); near != "" && nearest.Distance(env, near) <= 2 {
			log.Warn("unknown environment variable ignored", "err", env+" is not known, did you mean "+near+"?")
		}
	}
}
