package main

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/rls/xds"
)

// envoyVariables reads the variables of Envoy's ratelimit service. Unset variables have that service's defaults.
type envoyVariables struct {
	env   map[string]string
	wrong []error
}

// A flagValue is a flag, the variable that sets it, and the value, or "" for none.
type flagValue struct{ flag, from, value string }

// apply sets the settings in s to the values of the variables. flags are the flags of s. A flag that is set already
// keeps its value. The error joins everything that is wrong.
func (v *envoyVariables) apply(flags *pflag.FlagSet, s *settings) error {
	v.refuse()
	s.standIn = &standIn{
		http:        v.address("HOST", "PORT", "8080"),
		metricsPath: v.text("PROMETHEUS_PATH", "/metrics"),
		eager:       v.yes("FORCE_START_WITHOUT_INITIAL_CONFIG") && !v.yes("HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED"),
	}
	if v.yes("USE_PROMETHEUS") {
		s.standIn.metrics = v.text("PROMETHEUS_ADDR", ":9090")
	}
	values := v.flags()
	switch kind := v.text("CONFIG_TYPE", "FILE"); kind {
	case "FILE":
		values = append(values, flagValue{"rls-config", "RUNTIME_ROOT", filepath.Join(v.text("RUNTIME_ROOT", "/srv/runtime_data/current"), v.env["RUNTIME_SUBDIRECTORY"], v.text("RUNTIME_APPDIRECTORY", "config"))})
		if v.yes("RUNTIME_IGNOREDOTFILES") {
			values = append(values, flagValue{"rls-ignore", "RUNTIME_IGNOREDOTFILES", ".*"})
		}
	case "GRPC_XDS_SOTW":
		if s.rls.dir != "" {
			v.failf("CONFIG_TYPE is GRPC_XDS_SOTW and NORIA_RLS_CONFIG is %q: want one of them", s.rls.dir)
		}
		s.standIn.plane = v.plane()
		values = append(values, flagValue{"label", "CONFIG_GRPC_XDS_NODE_ID", s.standIn.plane.Node}) // so that two gateways have separate fleets
	default:
		v.failf("CONFIG_TYPE is %q: want FILE or GRPC_XDS_SOTW", kind)
	}
	if len(s.join) > 0 {
		values = append(values, v.reachable()...)
	}
	for _, one := range values {
		if one.value == "" || flags.Changed(one.flag) {
			continue
		}
		if err := flags.Set(one.flag, one.value); err != nil {
			v.failf("%s is %q: %w", one.from, one.value, want(err))
		}
	}
	return errors.Join(v.wrong...)
}

// flags returns the flags that the variables set, whether the rules come from files or from a control plane.
func (v *envoyVariables) flags() []flagValue {
	all := []flagValue{
		{"grpc", "GRPC_PORT", v.address("GRPC_HOST", "GRPC_PORT", "8081")},
		{"insecure", "", "true"},   // Envoy's service requires neither tokens nor TLS
		{"drain-delay", "", "3s"},  // Kubernetes still sends requests to a pod for a while after it began to stop
		{"members-dir", "", "off"}, // a new pod is never the same node as an earlier one
		{"log-level", "LOG_LEVEL", v.level()},
		{"log-format", "LOG_FORMAT", strings.ToLower(v.env["LOG_FORMAT"])},
		{"max-conn-age", "GRPC_MAX_CONNECTION_AGE", v.env["GRPC_MAX_CONNECTION_AGE"]},
		{"max-conn-age-grace", "GRPC_MAX_CONNECTION_AGE_GRACE", v.env["GRPC_MAX_CONNECTION_AGE_GRACE"]},
	}
	if v.yes("GRPC_SERVER_USE_TLS") {
		all = append(
			all,
			flagValue{"api-tls-cert", "GRPC_SERVER_TLS_CERT", v.needed("GRPC_SERVER_TLS_CERT", "GRPC_SERVER_USE_TLS")},
			flagValue{"api-tls-key", "GRPC_SERVER_TLS_KEY", v.needed("GRPC_SERVER_TLS_KEY", "GRPC_SERVER_USE_TLS")},
			flagValue{"api-client-ca", "GRPC_CLIENT_TLS_CACERT", v.env["GRPC_CLIENT_TLS_CACERT"]},
		)
	}
	return all
}

// refuse records an error for each variable with which Envoy's service would admit more or fewer requests than a node.
func (v *envoyVariables) refuse() {
	for _, name := range []string{"SHADOW_MODE", "QUOTA_MODE"} {
		if v.yes(name) {
			v.failf("%s=true is not supported: set %s: true of the rules", name, strings.ToLower(name))
		}
	}
	if san := v.env["GRPC_CLIENT_TLS_SAN"]; san != "" {
		v.failf("GRPC_CLIENT_TLS_SAN is %q, which is not supported: all clients with a certificate of GRPC_CLIENT_TLS_CACERT may ask", san)
	}
	if path := v.env["GRPC_UDS"]; path != "" {
		v.failf("GRPC_UDS is %q, which is not supported: want GRPC_PORT", path)
	}
}

// plane returns the configuration for the control plane.
func (v *envoyVariables) plane() *xds.Config {
	return &xds.Config{
		Server:      v.text("CONFIG_GRPC_XDS_SERVER_URL", "localhost:18000"),
		Node:        v.text("CONFIG_GRPC_XDS_NODE_ID", "default"),
		Metadata:    v.pairs("CONFIG_GRPC_XDS_NODE_METADATA", "="),
		Headers:     v.pairs("CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS", ":"),
		MinWait:     v.duration("XDS_CLIENT_BACKOFF_INITIAL_INTERVAL"),
		MaxWait:     v.duration("XDS_CLIENT_BACKOFF_MAX_INTERVAL"),
		MaxMessage:  v.size("XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES"),
		Credentials: v.credentials(),
	}
}

// credentials returns a function that creates the credentials for the control plane, or nil if TLS is off. The
// function reads the files at each call, because they are renewed.
func (v *envoyVariables) credentials() func() (credentials.TransportCredentials, error) {
	const use = "CONFIG_GRPC_XDS_SERVER_USE_TLS"
	if !v.yes(use) {
		return nil
	}
	ca, name := v.env["CONFIG_GRPC_XDS_SERVER_TLS_CACERT"], v.env["CONFIG_GRPC_XDS_SERVER_TLS_SAN"]
	cert, key := v.env["CONFIG_GRPC_XDS_CLIENT_TLS_CERT"], v.env["CONFIG_GRPC_XDS_CLIENT_TLS_KEY"]
	read := func() (credentials.TransportCredentials, error) {
		c := &tls.Config{ServerName: name, MinVersion: tls.VersionTLS12}
		if ca != "" {
			b, err := os.ReadFile(ca)
			if err != nil {
				return nil, err
			}
			if c.RootCAs, err = certs.Pool(b); err != nil {
				return nil, fmt.Errorf("%s: %w", ca, err)
			}
		}
		if cert != "" || key != "" {
			pair, err := tls.LoadX509KeyPair(cert, key)
			if err != nil {
				return nil, err
			}
			c.Certificates = []tls.Certificate{pair}
		}
		return credentials.NewTLS(c), nil
	}
	if _, err := read(); err != nil {
		v.failf("%s is true: %w", use, err)
	}
	return read
}

// reachable returns the flags by which other nodes reach this one.
func (v *envoyVariables) reachable() []flagValue {
	ip := v.env["POD_IP"]
	if ip == "" {
		all, err := net.InterfaceAddrs()
		if err != nil {
			v.failf("the addresses of this machine: %w; set POD_IP", err)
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

// ignored returns the variables that are set and that Envoy's service uses, but a node does not.
func (v *envoyVariables) ignored() []string {
	useless := []string{
		"BACKEND_TYPE", "CACHE_KEY_PREFIX", "DEBUG_HOST", "DEBUG_PORT", "DISABLE_STATS", "EXPIRATION_JITTER_MAX_SECONDS", "EXTRA_TAGS",
		"GRPC_SERVER_TLS_CA_CERT", "LOCAL_CACHE_SIZE_IN_BYTES", "NEAR_LIMIT_RATIO", "PROMETHEUS_MAPPER_YAML", "STATS_FLUSH_INTERVAL",
		"STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT", "USE_DOG_STATSD", "USE_STATSD",
	}
	var names []string
	for name := range v.env {
		store := strings.HasPrefix(name, "REDIS_") || strings.HasPrefix(name, "MEMCACHE_") || strings.HasPrefix(name, "STATSD_")
		link := strings.Contains(name, "_SERVICE_") || strings.Contains(name, "_PORT") // Kubernetes sets REDIS_PORT for a service redis
		if store && !link || slices.Contains(useless, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// failf records what is wrong with a variable.
func (v *envoyVariables) failf(format string, args ...any) {
	v.wrong = append(v.wrong, usagef(format, args...))
}

// text returns the value of the named variable, or byDefault if it is not set.
func (v *envoyVariables) text(name, byDefault string) string { return cmp.Or(v.env[name], byDefault) }

// needed returns the value of the variable called name. If it is not set, needed records an error. The last argument is the name
// of the variable that requires this one, for the error message.
func (v *envoyVariables) needed(name, because string) string {
	if v.env[name] == "" {
		v.failf("%s is true and %s is missing", because, name)
	}
	return v.env[name]
}

// yes reports whether the variable is true.
func (v *envoyVariables) yes(name string) bool {
	on, err := strconv.ParseBool(v.text(name, "false"))
	if err != nil {
		v.failf("%s is %q: want true or false", name, v.env[name])
	}
	return on
}

// address returns HOST:PORT from the two environment variables with the given names.
func (v *envoyVariables) address(host, port, byDefault string) string {
	number := v.text(port, byDefault)
	if _, err := strconv.ParseUint(number, 10, 16); err != nil {
		v.failf("%s is %q: want a port from 0 to 65535", port, number)
		return ""
	}
	return net.JoinHostPort(v.text(host, "0.0.0.0"), number)
}

// duration parses the named variable as a duration. It returns 0 if the variable is not set.
func (v *envoyVariables) duration(name string) time.Duration {
	d, err := time.ParseDuration(v.text(name, "0"))
	if err != nil || d < 0 {
		v.failf("%s is %q: want a duration such as 10s", name, v.env[name])
	}
	return max(0, d)
}

// size parses the named variable as a size. It returns 0 if the variable is not set.
func (v *envoyVariables) size(name string) int {
	n, err := strconv.ParseUint(v.text(name, "0"), 10, 31)
	if err != nil {
		v.failf("%s is %q: want a number of bytes", name, v.env[name])
	}
	return int(n)
}

// pairs parses the variable as names and values, with commas between pairs and sep inside each. It returns nil for an
// empty variable.
func (v *envoyVariables) pairs(name, sep string) map[string]string {
	var all map[string]string
	for pair := range strings.SplitSeq(v.env[name], ",") {
		if pair == "" {
			continue
		}
		key, value, ok := strings.Cut(pair, sep)
		if !ok || key == "" {
			v.failf("%s has an entry without a name and %q: want NAME%sVALUE, with commas between", name, sep, sep)
			continue
		}
		if all == nil {
			all = map[string]string{}
		}
		all[strings.TrimSpace(key)] = value
	}
	return all
}

// level returns the node's name for the log level in LOG_LEVEL, or "" if that is not set.
func (v *envoyVariables) level() string {
	switch word := strings.ToLower(v.env["LOG_LEVEL"]); word {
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
