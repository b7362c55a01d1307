package commands

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// envoySettings lists the variables in envoyproxy/ratelimit's src/settings/settings.go with
// non-default values, "true" if omitted.
var envoySettings = strings.Fields(`HOST=127.0.0.1 PORT=1 DEBUG_HOST=h DEBUG_PORT=1 GRPC_UDS=/s GRPC_HOST=127.0.0.1 GRPC_PORT=1
	GRPC_MAX_CONNECTION_AGE=1h GRPC_MAX_CONNECTION_AGE_GRACE=1s GRPC_MAX_CONCURRENT_STREAMS=9 GRPC_SERVER_USE_TLS=false
	GRPC_SERVER_TLS_CERT=other GRPC_SERVER_TLS_KEY=other GRPC_CLIENT_TLS_CACERT=other GRPC_CLIENT_TLS_SAN=a LOG_LEVEL=debug LOG_FORMAT=text
	CONFIG_TYPE=GRPC_XDS_SOTW FORCE_START_WITHOUT_INITIAL_CONFIG=false HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED
	CONFIG_GRPC_XDS_NODE_ID=a CONFIG_GRPC_XDS_NODE_METADATA=a=b CONFIG_GRPC_XDS_SERVER_URL=a:1 CONFIG_GRPC_XDS_SERVER_CONNECT_RETRY_INTERVAL=1s
	CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS=a:b CONFIG_GRPC_XDS_SERVER_USE_TLS=false CONFIG_GRPC_XDS_CLIENT_TLS_CERT=none
	CONFIG_GRPC_XDS_CLIENT_TLS_KEY=none CONFIG_GRPC_XDS_SERVER_TLS_CACERT=none CONFIG_GRPC_XDS_SERVER_TLS_SAN=a
	XDS_CLIENT_BACKOFF_INITIAL_INTERVAL=1s XDS_CLIENT_BACKOFF_MAX_INTERVAL=1s XDS_CLIENT_BACKOFF_RANDOM_FACTOR=1 XDS_CLIENT_BACKOFF_JITTER=false
	XDS_CLIENT_MAX_MSG_SIZE_IN_BYTES=9
	USE_DOG_STATSD USE_DOG_STATSD_MOGRIFIERS=A DOG_STATSD_MOGRIFIER_A_NAME=a USE_STATSD STATSD_HOST=h STATSD_PORT=1 EXTRA_TAGS=a:b
	STATS_FLUSH_INTERVAL=1s DISABLE_STATS SANITIZE_DESCRIPTOR_METRIC_DOTS USE_PROMETHEUS=false PROMETHEUS_ADDR=:1 PROMETHEUS_PATH=/m
	PROMETHEUS_MAPPER_YAML=m PROMETHEUS_RESPONSE_TIME_AS_MILLISECONDS
	RUNTIME_ROOT=/r RUNTIME_SUBDIRECTORY=s RUNTIME_APPDIRECTORY=a RUNTIME_IGNOREDOTFILES RUNTIME_WATCH_ROOT=false
	EXPIRATION_JITTER_MAX_SECONDS=1 LOCAL_CACHE_SIZE_IN_BYTES=1 NEAR_LIMIT_RATIO=1 CACHE_KEY_PREFIX=p BACKEND_TYPE=memcache
	STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT USE_CALENDAR_MONTH_RATE_LIMIT WEEK_RATE_LIMIT_RESET_DAY=Monday USE_CALENDAR_YEAR_RATE_LIMIT
	YEAR_RATE_LIMIT_START_MONTH=April
	LIMIT_RESPONSE_HEADERS_ENABLED LIMIT_LIMIT_HEADER=A LIMIT_REMAINING_HEADER=A LIMIT_RESET_HEADER=A LIMIT_PER_UNIT_HEADERS_ENABLED
	LIMIT_REQUEST_HEADERS_ENABLED LIMIT_REQUEST_LIMIT_HEADER=A LIMIT_REQUEST_REMAINING_HEADER=A LIMIT_REQUEST_RESET_HEADER=A
	REDIS_SOCKET_TYPE REDIS_TYPE REDIS_URL=redis://r REDIS_POOL_SIZE REDIS_AUTH REDIS_AUTH_FILE REDIS_AWS_IAM_AUTH REDIS_AWS_IAM_CACHE_NAME
	REDIS_AWS_IAM_USER_ID REDIS_AWS_IAM_SERVERLESS REDIS_AWS_IAM_REGION REDIS_TLS REDIS_TLS_CLIENT_CERT REDIS_TLS_CLIENT_KEY REDIS_TLS_CACERT
	REDIS_TLS_SKIP_HOSTNAME_VERIFICATION REDIS_PIPELINE_WINDOW REDIS_PIPELINE_LIMIT REDIS_CLUSTER_PIPELINE_PARALLELISM REDIS_SENTINEL_AUTH
	REDIS_HEALTH_CHECK_ACTIVE_CONNECTION REDIS_HEALTH_CHECK_PING_INTERVAL REDIS_HEALTH_CHECK_FAILURE_THRESHOLD
	REDIS_CLOSE_CONNECTION_ON_READONLY_ERROR REDIS_TIMEOUT REDIS_IO_TIMEOUT REDIS_MAX_INFLIGHT REDIS_TCP_KEEPALIVE REDIS_TCP_USER_TIMEOUT
	REDIS_POOL_ON_EMPTY_BEHAVIOR REDIS_STARTUP_INITIAL_INTERVAL REDIS_STARTUP_MAX_INTERVAL REDIS_STARTUP_MAX_ELAPSED_TIME
	REDIS_PERSECOND REDIS_PERSECOND_SOCKET_TYPE REDIS_PERSECOND_TYPE REDIS_PERSECOND_URL REDIS_PERSECOND_POOL_SIZE REDIS_PERSECOND_AUTH
	REDIS_PERSECOND_AUTH_FILE REDIS_PERSECOND_AWS_IAM_AUTH REDIS_PERSECOND_AWS_IAM_CACHE_NAME REDIS_PERSECOND_AWS_IAM_USER_ID
	REDIS_PERSECOND_AWS_IAM_SERVERLESS REDIS_PERSECOND_AWS_IAM_REGION REDIS_PERSECOND_TLS REDIS_PERSECOND_SENTINEL_AUTH
	REDIS_PERSECOND_PIPELINE_WINDOW REDIS_PERSECOND_PIPELINE_LIMIT REDIS_PERSECOND_CLUSTER_PIPELINE_PARALLELISM REDIS_PERSECOND_TIMEOUT
	REDIS_PERSECOND_IO_TIMEOUT REDIS_PERSECOND_MAX_INFLIGHT REDIS_PERSECOND_TCP_KEEPALIVE REDIS_PERSECOND_TCP_USER_TIMEOUT
	REDIS_PERSECOND_POOL_ON_EMPTY_BEHAVIOR
	MEMCACHE_HOST_PORT=m:1 MEMCACHE_MAX_IDLE_CONNS MEMCACHE_SRV MEMCACHE_SRV_REFRESH MEMCACHE_TLS MEMCACHE_TLS_CLIENT_CERT
	MEMCACHE_TLS_CLIENT_KEY MEMCACHE_TLS_CACERT MEMCACHE_TLS_SKIP_HOSTNAME_VERIFICATION
	SHADOW_MODE QUOTA_MODE RESPONSE_DYNAMIC_METADATA MERGE_DOMAIN_CONFIG
	TRACING_ENABLED TRACING_SERVICE_NAME=a TRACING_SERVICE_NAMESPACE=a TRACING_SERVICE_INSTANCE_ID=a TRACING_EXPORTER_PROTOCOL=grpc
	TRACING_SAMPLING_RATE=0.5`)

// readVariables applies env without opening connections.
func readVariables(env ...string) (s *settings.Settings, flags *pflag.FlagSet, log string, err error) {
	s, flags = &settings.Settings{}, pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, s)
	v := &settings.EnvoyVariables{Env: cli.Environ(env)}
	err = v.Apply(flags, s)
	var out bytes.Buffer
	v.LogIgnored(slog.New(slog.NewJSONHandler(&out, nil)))
	return s, flags, out.String(), err
}

// effectOf summarizes the settings and error that env produces.
func effectOf(env ...string) string {
	s, flags, _, err := readVariables(env...)
	in := s.EnvoyCompat
	all := []any{
		err, s.RLS.Headers, in.HTTP, in.Metrics, in.MetricsPath, in.ReadyWithoutRules, in.Traces.Attributes, in.Traces.Sampler != nil,
	}
	all = append(all, in.Traces.Env["OTEL_TRACES_EXPORTER"], in.Traces.Env["OTEL_EXPORTER_OTLP_PROTOCOL"])
	flags.Visit(func(f *pflag.Flag) { all = append(all, f.Name, f.Value.String()) })
	if p := in.XDS; p != nil {
		all = append(all, p.Server, p.Node, p.Metadata, p.Headers, p.MinWait, p.MaxWait, p.MaxMessage)
		if p.Credentials != nil && err == nil {
			how, _ := p.Credentials()
			all = append(all, how.Info())
		}
	}
	return fmt.Sprintln(all...)
}

func TestEnvoyVariablesAreHonoredOrLogged(t *testing.T) {
	files := []string{
		"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=cert", "GRPC_SERVER_TLS_KEY=key", "USE_PROMETHEUS=true",
		"FORCE_START_WITHOUT_INITIAL_CONFIG=true", "CONFIG_GRPC_XDS_SERVER_USE_TLS=true",
	}
	plane := slices.Concat(files, []string{"CONFIG_TYPE=GRPC_XDS_SOTW"})
	for _, setting := range envoySettings {
		name, _, hasValue := strings.Cut(setting, "=")
		if !hasValue {
			setting += "=true"
		}
		changes := func(env []string) bool { return effectOf(env...) != effectOf(append(slices.Clip(env), setting)...) }
		honored := changes(files) || changes(plane)
		_, _, log, _ := readVariables(setting)
		if named := strings.Contains(log, `"`+name+`"`); named == honored {
			t.Errorf("%s has an effect: %v; the log names it: %v; want one of the two", name, honored, named)
		}
	}
	_, _, log, _ := readVariables("REDIS_PORT=tcp://10.0.0.1:6379", "REDIS_SERVICE_HOST=10.0.0.1",
		"REDIS_SERVICE_PORT_TCP=1", "REDIS_PORT_6379_TCP_ADDR=10.0.0.1")
	if log != "" {
		t.Errorf("the variables that Kubernetes sets for a Service are logged: %s", log)
	}
	if _, _, log, _ = readVariables("USE_CALENDAR_MONTH_RATE_LIMIT=true"); !strings.Contains(log, `"level":"WARN"`) {
		t.Errorf("a variable that would change the windows is logged as %s, want a warning", log)
	}
}

// ratelimitDirEnv returns variables that point to rlsRules.
func ratelimitDirEnv(t *testing.T) []string {
	t.Helper()
	dir, _ := writeRulesDir(t, rlsRules)
	return []string{"RUNTIME_ROOT=" + dir, "RUNTIME_APPDIRECTORY=."}
}

// Headers are opt-in, and only Noria's own variable adds limit names.
func TestRatelimitHeaders(t *testing.T) {
	testtier.Realtime(t)
	for env, want := range map[string]string{
		"":                                     "",
		"LIMIT_RESPONSE_HEADERS_ENABLED=false": "",
		"LIMIT_LIMIT_HEADER=X-Limit":           "",
		"LIMIT_RESPONSE_HEADERS_ENABLED=1":     "RateLimit-Limit RateLimit-Remaining RateLimit-Reset",
		"LIMIT_RESPONSE_HEADERS_ENABLED=true LIMIT_LIMIT_HEADER=X-Limit": "X-Limit RateLimit-Remaining RateLimit-Reset",
		"LIMIT_RESPONSE_HEADERS_ENABLED=true NORIA_RLS_HEADERS=none":     "",
		"NORIA_RLS_HEADERS=A,B,C":                                        "RateLimit-Policy RateLimit A B C X-RateLimit-Type Retry-After",
	} {
		r, _, plain := ratelimitNode(t, append(ratelimitDirEnv(t), strings.Fields(env)...)...)
		postRLSJSON(t, plain.HTTP, "1")
		status, body := postRLSJSON(t, plain.HTTP, "1")
		var got []string
		for _, rest := range strings.Split(body, `{"key":"`)[1:] {
			name, _, _ := strings.Cut(rest, `"`)
			got = append(got, name)
		}
		if status != http.StatusTooManyRequests || strings.Join(got, " ") != want {
			t.Errorf("%s: a denial is %d with the headers %q, want %q", env, status, got, want)
		}
		r.stop()
	}
}

// TRACING_* controls sampling and the service name. Metrics are opt-in.
func TestRatelimitTracing(t *testing.T) {
	testtier.Realtime(t)
	for env, want := range map[string]string{
		"TRACING_ENABLED=true": "RateLimit",
		"TRACING_ENABLED=true TRACING_EXPORTER_PROTOCOL=grpc TRACING_SERVICE_NAME=limits": "limits",
		"TRACING_ENABLED=true TRACING_SAMPLING_RATE=0.0":                                  "",
		"TRACING_ENABLED=false": "",
		"TRACING_ENABLED=true TRACING_SAMPLING_RATE=0 OTEL_TRACES_SAMPLER=always_on OTEL_SERVICE_NAME=own OTEL_METRICS_EXPORTER=otlp": "own with metrics",
		"": "noria with metrics",
	} {
		t.Run(env, func(t *testing.T) {
			c, protocol := &collector{metrics: map[string]bool{}, updated: make(chan struct{}, 1)}, "http"
			if strings.Contains(env, "grpc") {
				protocol = "grpc"
			}
			all := append(strings.Fields(env), "OTEL_EXPORTER_OTLP_ENDPOINT="+startCollector(t, c, protocol),
				"TRACING_SERVICE_INSTANCE_ID=pod-1")
			for name, value := range cli.Environ(all) { // the SDK reads its variables from the process
				t.Setenv(name, value)
			}
			r, ready, _ := ratelimitNode(t, append(ratelimitDirEnv(t), all...)...)
			if _, err := shouldRateLimit(t, ready.GRPC, insecure.NewCredentials(), "kim"); err != nil {
				t.Fatal(err)
			}
			r.stop()
			r.wait() // flushes telemetry
			span, _ := c.find(func(s received) bool { return s.node == "pod-1" })
			got := span.service
			if c.hasMetric("pod-1", "noria_members") {
				got += " with metrics"
			}
			if got != want {
				t.Errorf("the collector has spans of %q, want %q", got, want)
			}
		})
	}
}

// Requests up to Envoy's size limit get a decision. Errors are counted, and the first of each kind is logged.
func TestRatelimitLargeAndInvalidRequests(t *testing.T) {
	testtier.Realtime(t)
	r, ready, _ := ratelimitNode(t, ratelimitDirEnv(t)...)
	if code, err := shouldRateLimit(t, ready.GRPC, insecure.NewCredentials(),
		strings.Repeat("x", 3<<20)); code != ratelimitpb.RateLimitResponse_OK {
		t.Errorf("a request of 3 MiB returns %v, %v", code, err)
	}
	for range 2 {
		if _, err := shouldRateLimit(t, ready.GRPC, insecure.NewCredentials(), strings.Repeat("x", 5<<20)); err == nil {
			t.Error("a request of 5 MiB gets no error")
		}
		postRLSJSON(t, ready.API, `"`)
	}
	waitFor(t, func() bool {
		_, page := fetch(t, "http://"+ready.Admin+"/metrics")
		// the first one's domain has no rules
		return strings.Contains(page, `noria_check_errors_total{code="InvalidArgument",way="rls"} 3`) &&
			strings.Contains(page, `noria_check_errors_total{code="ResourceExhausted",way="rls"} 2`)
	})
	r.stop()
	r.wait()
	if got := strings.Count(r.err.String(), "check failed without a decision"); got != 3 {
		t.Errorf("the log has %d lines about three kinds of errors:\n%s", got, r.err)
	}
}
