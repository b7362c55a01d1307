package settings

import (
	"maps"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/noriahq/noria/cmd/noria/internal/traces"
)

// tracing translates TRACING_*. OTEL_* variables take precedence.
func (v *EnvoyVariables) tracing() traces.Config {
	c := traces.Config{Env: v.exporters(), Sampler: v.sampler()}
	if v.isTrue("TRACING_ENABLED") {
		c.Attributes = append(c.Attributes, attribute.String("service.name", "RateLimit"))
	}
	for name, key := range map[string]string{
		"TRACING_SERVICE_NAME": "service.name", "TRACING_SERVICE_NAMESPACE": "service.namespace",
		"TRACING_SERVICE_INSTANCE_ID": "service.instance.id",
	} {
		if value := v.Env[name]; value != "" {
			c.Attributes = append(c.Attributes, attribute.String(key, value))
		}
	}
	return c
}

// exporters returns the environment plus the implied OTEL_* exporter variables.
func (v *EnvoyVariables) exporters() map[string]string {
	env := map[string]string{}
	switch protocol := v.Env["TRACING_EXPORTER_PROTOCOL"]; strings.ToLower(protocol) {
	case "", "http":
	case "grpc":
		env["OTEL_EXPORTER_OTLP_PROTOCOL"] = "grpc"
	default:
		v.failf("TRACING_EXPORTER_PROTOCOL is %q: expected http or grpc", protocol)
	}
	if enabled := v.Env["TRACING_ENABLED"]; enabled != "" {
		env["OTEL_TRACES_EXPORTER"] = "none"
		if on, _ := strconv.ParseBool(enabled); on { // the method tracing reports the error
			env["OTEL_TRACES_EXPORTER"] = "otlp"
		}
		if v.Env["OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"] == "" { // the collector of Envoy's service expects only spans
			env["OTEL_METRICS_EXPORTER"] = "none"
		}
	}
	maps.Copy(env, v.Env)
	return env
}

// sampler returns a parent-based sampler for TRACING_SAMPLING_RATE, or nil if it does not apply.
func (v *EnvoyVariables) sampler() sdk.Sampler {
	const name = "TRACING_SAMPLING_RATE"
	if v.Env[name] == "" || v.Env["OTEL_TRACES_SAMPLER"] != "" {
		return nil
	}
	rate, err := strconv.ParseFloat(v.Env[name], 64)
	if err != nil {
		v.failf("%s is %q: expected a number from 0 to 1", name, v.Env[name])
	}
	return sdk.ParentBased(sdk.TraceIDRatioBased(rate))
}
