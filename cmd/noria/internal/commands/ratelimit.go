package commands

import (
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// ratelimit names both the drop-in command and the binary in Envoy's ratelimit image.
const ratelimit = "ratelimit"

// asRatelimit selects the ratelimit command if args[0] has that name: Envoy Gateway and Envoy AI
// Gateway run /bin/ratelimit, a link to this binary. Other arguments are ignored, because Envoy AI
// Gateway passes one meant for another program.
func asRatelimit(args []string) []string {
	if strings.TrimSuffix(filepath.Base(args[0]), ".exe") != ratelimit {
		return args
	}
	return append([]string{args[0], ratelimit, "--"}, args[1:]...)
}

func newRatelimit(p *cli.Process) *cobra.Command {
	var s settings.Settings
	cmd := &cobra.Command{
		Use:   ratelimit,
		Short: "Run a node as a replacement for Envoy's ratelimit service",
		Long: `Runs a node configured by the Envoy ratelimit service's environment variables, so the Noria image can replace that service
in Envoy Gateway and Envoy AI Gateway. Invoking the binary as "ratelimit", for example through a symlink, runs this command.

  CONFIG_TYPE                       FILE, or GRPC_XDS_SOTW to receive limits from a control plane
  CONFIG_GRPC_XDS_*                 control plane: SERVER_URL, NODE_ID, NODE_METADATA, CLIENT_ADDITIONAL_HEADERS; with
                                    SERVER_USE_TLS=true: SERVER_TLS_CACERT, SERVER_TLS_SAN, CLIENT_TLS_CERT, CLIENT_TLS_KEY
  FORCE_START_WITHOUT_INITIAL_CONFIG  report healthy before the control plane sends limits; requests fail until then
  HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED  true overrides FORCE_START_WITHOUT_INITIAL_CONFIG
  RUNTIME_ROOT, _SUBDIRECTORY, _APPDIRECTORY, _IGNOREDOTFILES  rule directory for CONFIG_TYPE=FILE; must contain rules
  GRPC_HOST, GRPC_PORT              gRPC listener (0.0.0.0:8081); GRPC_SERVER_USE_TLS, GRPC_SERVER_TLS_CERT,
                                    GRPC_SERVER_TLS_KEY and GRPC_CLIENT_TLS_CACERT work as in Envoy's service
  HOST, PORT                        plaintext /healthcheck and /json (0.0.0.0:8080)
  USE_PROMETHEUS, PROMETHEUS_ADDR   unauthenticated metrics (:9090) at PROMETHEUS_PATH (/metrics)
  LIMIT_RESPONSE_HEADERS_ENABLED    true adds the headers named by LIMIT_LIMIT_HEADER, LIMIT_REMAINING_HEADER and LIMIT_RESET_HEADER
  TRACING_*                         OTLP tracing: ENABLED, EXPORTER_PROTOCOL, SAMPLING_RATE, SERVICE_NAME, SERVICE_NAMESPACE,
                                    SERVICE_INSTANCE_ID
  LOG_LEVEL, LOG_FORMAT             default to info and json

Ignored variables, such as those for Redis, memcached and statsd, are logged. The "noria serve" variables also apply and take
precedence. To share limits between nodes, set NORIA_CLUSTER_JOIN to a discovery address, such as dns://NAME:7946 for a headless
service. Without a state directory, an address from DNS that refuses connections does not count as a member. Traffic between
machines requires NORIA_CLUSTER_SECRET_FILE, or NORIA_PEER_* and NORIA_GOSSIP_KEYRING, unless NORIA_NODE_INSECURE is true.
Clients need no token.`,
		Example: `  noria ratelimit
  CONFIG_TYPE=GRPC_XDS_SOTW CONFIG_GRPC_XDS_SERVER_URL=envoy-gateway:18001 noria ratelimit`,
		Args:        cobra.ArbitraryArgs,
		Annotations: map[string]string{cli.ReloadsOnHangup: "true"},
		RunE:        func(cmd *cobra.Command, args []string) error { return runRatelimit(p, cmd, &s, len(args)) },
	}
	settings.Add(cmd.Flags(), &s)
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = true }) // "noria serve --help" lists them
	return cmd
}

// runRatelimit completes s from Envoy's variables and runs a node. ignored counts stray arguments.
func runRatelimit(p *cli.Process, cmd *cobra.Command, s *settings.Settings, ignored int) error {
	p.IgnoreBrokenPipe()
	v := &settings.EnvoyVariables{Env: p.Env}
	if err := v.Apply(cmd.Flags(), s); err != nil {
		return err
	}
	s.Version, s.Telemetry = p.Stamps.Resolve().Version, settings.Telemetry{Env: p.Env, Stderr: p.Stderr}
	log := s.Logging.Logger(p.Stderr)
	warnMisspelledEnv(p, log, cmd.Flags())
	v.LogIgnored(log)
	if ignored > 0 {
		// count only; they may contain secrets
		log.Warn("arguments ignored: this command reads only environment variables", "ignored", ignored)
	}
	return server.Serve(cmd.Context(), p, *s, settings.Contents{}, log)
}
