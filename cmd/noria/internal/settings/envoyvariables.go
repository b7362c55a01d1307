package settings

import (
	"cmp"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/traces"
	"github.com/noriahq/noria/internal/policy/xds"
	"github.com/noriahq/noria/transport/rls"
)

// EnvoyVariables reads the variables of Envoy's ratelimit service. Unset variables have that service's defaults.
type EnvoyVariables struct {
	Env  map[string]string
	errs []error
}

// A flagValue is a flag, the variable that sets it, and the value, or "" for none.
type flagValue struct{ flag, from, value string }

// Apply sets s through its flags, except those already set, and joins all errors.
func (v *EnvoyVariables) Apply(flags *pflag.FlagSet, s *Settings) error {
	v.rejectUnsupported()
	s.EnvoyCompat = &EnvoyCompat{
		HTTP:              v.address("HOST", "PORT", "8080"),
		MetricsPath:       v.text("PROMETHEUS_PATH", "/metrics"),
		ReadyWithoutRules: v.isTrue("FORCE_START_WITHOUT_INITIAL_CONFIG") && !v.isTrue("HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED"),
		Traces:            v.tracing(),
	}
	if v.isTrue("USE_PROMETHEUS") {
		s.EnvoyCompat.Metrics = v.text("PROMETHEUS_ADDR", ":9090")
	}
	values := v.flags()
	switch kind := v.text("CONFIG_TYPE", "FILE"); kind {
	case "FILE":
		values = append(values, flagValue{"rls-config", "RUNTIME_ROOT", v.rulesDir()})
		if v.isTrue("RUNTIME_IGNOREDOTFILES") {
			values = append(values, flagValue{"rls-ignore", "RUNTIME_IGNOREDOTFILES", ".*"})
		}
	case "GRPC_XDS_SOTW":
		if s.RLS.Dir != "" {
			v.failf("CONFIG_TYPE is GRPC_XDS_SOTW and NORIA_RLS_CONFIG is %q: set only one of them", s.RLS.Dir)
		}
		s.EnvoyCompat.XDS = v.xdsConfig()
		values = append(values, flagValue{"label", "CONFIG_GRPC_XDS_NODE_ID", s.EnvoyCompat.XDS.Node}) // gives each gateway its own cluster
	default:
		v.failf("CONFIG_TYPE is %q: expected FILE or GRPC_XDS_SOTW", kind)
	}
	if len(s.Join) > 0 {
		values = append(values, v.podAddrFlags()...)
	}
	for _, one := range values {
		if one.value == "" || flags.Changed(one.flag) {
			continue
		}
		if err := flags.Set(one.flag, one.value); err != nil {
			v.failf("%s is %q: %w", one.from, one.value, cli.UnwrapFlagError(err))
		}
	}
	v.headers(&s.RLS)
	return errors.Join(v.errs...)
}

// headers configures response headers, unless --rls-headers is set. As in Envoy's service, there
// are none by default, and otherwise three.
func (v *EnvoyVariables) headers(f *RLS) {
	if f.Headers != (rls.Headers{}) {
		return
	}
	if err := f.ReadHeaders(v.Env); err != nil {
		v.errs = append(v.errs, err)
	}
	f.Headers.Brief = true
	f.Headers.Off = f.Headers.Off || v.Env[headersEnabled] == ""
}

func (v *EnvoyVariables) rulesDir() string {
	dir := filepath.Join(v.text("RUNTIME_ROOT", "/srv/runtime_data/current"), v.Env["RUNTIME_SUBDIRECTORY"],
		v.text("RUNTIME_APPDIRECTORY", "config"))
	if _, err := os.Stat(dir); err != nil { // an existing path is not a secret
		for _, name := range []string{"RUNTIME_ROOT", "RUNTIME_SUBDIRECTORY", "RUNTIME_APPDIRECTORY"} {
			v.path(name)
		}
	}
	return dir
}

// flags returns the flags common to file and xDS rules.
func (v *EnvoyVariables) flags() []flagValue {
	all := []flagValue{
		{"grpc", "GRPC_PORT", v.address("GRPC_HOST", "GRPC_PORT", "8081")},
		{"drain-delay", "", "3s"},  // Kubernetes briefly keeps routing to a stopping pod
		{"members-dir", "", "off"}, // a new pod is never the same node as an earlier one
		{"log-level", "LOG_LEVEL", v.level()},
		{"log-format", "LOG_FORMAT", strings.ToLower(v.Env["LOG_FORMAT"])},
		{"max-conn-age", "GRPC_MAX_CONNECTION_AGE", v.Env["GRPC_MAX_CONNECTION_AGE"]},
		{"max-conn-age-grace", "GRPC_MAX_CONNECTION_AGE_GRACE", v.Env["GRPC_MAX_CONNECTION_AGE_GRACE"]},
	}
	if v.isTrue("GRPC_SERVER_USE_TLS") {
		all = append(
			all,
			flagValue{"api-tls-cert", "GRPC_SERVER_TLS_CERT", v.requiredPath("GRPC_SERVER_TLS_CERT", "GRPC_SERVER_USE_TLS")},
			flagValue{"api-tls-key", "GRPC_SERVER_TLS_KEY", v.requiredPath("GRPC_SERVER_TLS_KEY", "GRPC_SERVER_USE_TLS")},
			flagValue{"api-client-ca", "GRPC_CLIENT_TLS_CACERT", v.path("GRPC_CLIENT_TLS_CACERT")},
		)
	}
	return all
}

// rejectUnsupported fails on variables that would change which requests are admitted.
func (v *EnvoyVariables) rejectUnsupported() {
	for _, name := range []string{"SHADOW_MODE", "QUOTA_MODE"} {
		if v.isTrue(name) {
			v.failf("%s=true is not supported: set %s: true on each rule instead", name, strings.ToLower(name))
		}
	}
	if san := v.Env["GRPC_CLIENT_TLS_SAN"]; san != "" {
		v.failf("GRPC_CLIENT_TLS_SAN is %q, which is not supported: any client certificate signed by GRPC_CLIENT_TLS_CACERT is accepted", san)
	}
	if path := v.path("GRPC_UDS"); path != "" {
		v.failf("GRPC_UDS is %q, which is not supported: use GRPC_PORT", path)
	}
}

func (v *EnvoyVariables) podAddrFlags() []flagValue {
	ip := v.Env["POD_IP"]
	if ip == "" {
		all, err := net.InterfaceAddrs()
		if err != nil {
			v.failf("list local addresses: %w; set POD_IP", err)
		}
		for _, a := range all {
			if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
				ip = n.IP.String()
				break
			}
		}
	}
	if ip == "" {
		return nil // only this machine can reach the node
	}
	return []flagValue{{"gossip", "POD_IP", net.JoinHostPort(ip, "7946")}, {"peer", "POD_IP", net.JoinHostPort(ip, "7947")}}
}

func (v *EnvoyVariables) failf(format string, args ...any) {
	v.errs = append(v.errs, cli.Usagef(format, args...))
}

func (v *EnvoyVariables) text(name, byDefault string) string { return cmp.Or(v.Env[name], byDefault) }

// path returns a path variable. If it may be a secret, path records an error and returns "" to keep
// it out of others.
func (v *EnvoyVariables) path(name string) string {
	if cli.MayBeSecret(v.Env[name], "") {
		v.failf("%s %w", name, cli.ErrSecretAsPath)
		return ""
	}
	return v.Env[name]
}

// requiredPath is like path, but records an error if name is unset. The second argument names the
// variable that requires it.
func (v *EnvoyVariables) requiredPath(name, because string) string {
	if v.Env[name] == "" {
		v.failf("%s is true but %s is not set", because, name)
	}
	return v.path(name)
}

func (v *EnvoyVariables) isTrue(name string) bool {
	on, err := strconv.ParseBool(v.text(name, "false"))
	if err != nil {
		v.failf("%s is %q: expected true or false", name, v.Env[name])
	}
	return on
}

// address joins the variables named host and port.
func (v *EnvoyVariables) address(host, port, byDefault string) string {
	number := v.text(port, byDefault)
	if _, err := strconv.ParseUint(number, 10, 16); err != nil {
		v.failf("%s is %q: expected a port from 0 to 65535", port, number)
		return ""
	}
	return net.JoinHostPort(v.text(host, "0.0.0.0"), number)
}

// duration returns 0 if the variable is unset.
func (v *EnvoyVariables) duration(name string) time.Duration {
	d, err := time.ParseDuration(v.text(name, "0"))
	if err != nil || d < 0 {
		v.failf("%s is %q: expected a duration such as 10s", name, v.Env[name])
	}
	return max(0, d)
}

// size returns 0 if the variable is unset.
func (v *EnvoyVariables) size(name string) int {
	n, err := strconv.ParseUint(v.text(name, "0"), 10, 31)
	if err != nil {
		v.failf("%s is %q: expected a number of bytes", name, v.Env[name])
	}
	return int(n)
}

// pairs parses comma-separated pairs joined by sep. It returns nil if there are none.
func (v *EnvoyVariables) pairs(name, sep string) map[string]string {
	var all map[string]string
	for pair := range strings.SplitSeq(v.Env[name], ",") {
		if pair == "" {
			continue
		}
		key, value, ok := strings.Cut(pair, sep)
		if !ok || key == "" {
			v.failf("%s has an entry that is missing its name or %q: use comma-separated NAME%sVALUE pairs", name, sep, sep)
			continue
		}
		if all == nil {
			all = map[string]string{}
		}
		all[strings.TrimSpace(key)] = value
	}
	return all
}

// level translates LOG_LEVEL.
func (v *EnvoyVariables) level() string {
	switch word := strings.ToLower(v.Env["LOG_LEVEL"]); word {
	case "trace":
		return "debug"
	case "warning":
		return "warn"
	case "fatal", "panic":
		return "error"
	default:
		return word
	}
}

// EnvoyCompat holds the flagless settings of a node that replaces Envoy's ratelimit service.
type EnvoyCompat struct {
	HTTP              string // address of /healthcheck and /json, without TLS
	Metrics           string // Prometheus address, or ""
	MetricsPath       string
	XDS               *xds.Config // nil if rules come from a directory
	ReadyWithoutRules bool
	Traces            traces.Config // has only the fields that the variables set
}
