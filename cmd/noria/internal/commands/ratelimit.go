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

// ratelimit is the name of the command that replaces Envoy's ratelimit service, and of the program in that service's
// image.
const ratelimit = "ratelimit"

// asRatelimit returns args, which begins with the program's name. If that name is ratelimit, it inserts the command
// ratelimit and drops all arguments. Envoy Gateway and Envoy AI Gateway start /bin/ratelimit, which is a link to this
// program in the image. Envoy's service takes no arguments, but manifests of Envoy AI Gateway pass one that is meant
// for another program.
func asRatelimit(args []string) []string {
	if strings.TrimSuffix(filepath.Base(args[0]), ".exe") != ratelimit {
		return args
	}
	return append([]string{args[0], ratelimit, "--"}, args[1:]...)
}

// newRatelimit returns the command ratelimit.
func newRatelimit(p *cli.Process) *cobra.Command {
	var s settings.Settings
	cmd := &cobra.Command{
		Use:   ratelimit,
		Short: "Run a node in the place of Envoy's ratelimit service, by its variables",
		Long: `Runs a node that reads the variables of Envoy's ratelimit service, so that Noria's image can replace it in Envoy Gateway
and Envoy AI Gateway. A program called ratelimit, such as a link to this one, runs this command.

  CONFIG_TYPE                       FILE, or GRPC_XDS_SOTW for limits that a control plane pushes
  CONFIG_GRPC_XDS_*                 the control plane: SERVER_URL, NODE_ID, NODE_METADATA, CLIENT_ADDITIONAL_HEADERS, and with
                                    SERVER_USE_TLS=true SERVER_TLS_CACERT, SERVER_TLS_SAN, CLIENT_TLS_CERT, CLIENT_TLS_KEY
  FORCE_START_WITHOUT_INITIAL_CONFIG  be healthy before the control plane has sent limits; until then, requests fail
  HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED  true overrides FORCE_START_WITHOUT_INITIAL_CONFIG
  RUNTIME_ROOT, _SUBDIRECTORY, _APPDIRECTORY, _IGNOREDOTFILES  the folder of limits with CONFIG_TYPE=FILE; it must have rules
  GRPC_HOST, GRPC_PORT              where Envoy asks (0.0.0.0:8081); GRPC_SERVER_USE_TLS, GRPC_SERVER_TLS_CERT,
                                    GRPC_SERVER_TLS_KEY and GRPC_CLIENT_TLS_CACERT as there
  HOST, PORT                        /healthcheck and /json, without TLS (0.0.0.0:8080)
  USE_PROMETHEUS, PROMETHEUS_ADDR   metrics, without a token (:9090), at PROMETHEUS_PATH (/metrics)
  LIMIT_RESPONSE_HEADERS_ENABLED    true adds the headers of LIMIT_LIMIT_HEADER, LIMIT_REMAINING_HEADER and LIMIT_RESET_HEADER
  TRACING_*                         spans by OTLP: ENABLED, EXPORTER_PROTOCOL, SAMPLING_RATE, SERVICE_NAME, SERVICE_NAMESPACE,
                                    SERVICE_INSTANCE_ID
  LOG_LEVEL, LOG_FORMAT             info and json if they are not set

The log names the variables that are ignored, such as those of Redis, memcached and statsd. The variables of "noria serve" work
too, and override those above. Several nodes share their limits if NORIA_CLUSTER_JOIN has the address at which they find each
other, such as dns://NAME:7946 of a headless service. Without NORIA_STATE_DIR, an address from DNS that refuses connections is no
member. Nodes use no TLS between each other unless NORIA_PEER_* and NORIA_GOSSIP_KEYRING are set.`,
		Example: `  noria ratelimit
  CONFIG_TYPE=GRPC_XDS_SOTW CONFIG_GRPC_XDS_SERVER_URL=envoy-gateway:18001 noria ratelimit`,
		Args:        cobra.ArbitraryArgs,
		Annotations: map[string]string{cli.Rereads: "true"},
		RunE:        func(cmd *cobra.Command, args []string) error { return runRatelimit(p, cmd, &s, len(args)) },
	}
	settings.Add(cmd.Flags(), &s)
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = true }) // "noria serve --help" lists them
	return cmd
}

// runRatelimit runs the command ratelimit with the settings s, which it completes from the variables of Envoy's service. The
// parameter ignored is the number of command-line arguments, which only cause a warning.
func runRatelimit(p *cli.Process, cmd *cobra.Command, s *settings.Settings, ignored int) error {
	p.SurviveReaders()
	v := &settings.EnvoyVariables{Env: p.Env}
	if err := v.Apply(cmd.Flags(), s); err != nil {
		return err
	}
	s.Version, s.Telemetry = p.Stamps.Resolve().Version, settings.Telemetry{Env: p.Env, Stderr: p.Stderr}
	log := s.Logging.Logger(p.Stderr)
	warnOfSlips(p, log, cmd.Flags())
	v.LogIgnored(log)
	if ignored > 0 {
		log.Warn("arguments are ignored: settings are variables", "ignored", ignored) // the text may have a secret, so it is not logged
	}
	return server.Serve(cmd.Context(), p, *s, settings.Contents{}, log)
}
