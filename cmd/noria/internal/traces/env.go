package traces

import (
	"context"
	"fmt"
	"io"
	"strings"

	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/sdk/metric"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

// exporters names each signal's exporter, or "" for none.
type exporters struct{ traces, metrics string }

const (
	overHTTP = "otlp http/protobuf"
	overGRPC = "otlp grpc"
	console  = "console"
)

func readEnv(env map[string]string) (w exporters, err error) {
	if strings.EqualFold(env["OTEL_SDK_DISABLED"], "true") {
		return w, nil
	}
	if w.traces, err = exporterOf(env, "TRACES", console); err != nil {
		return exporters{}, err
	}
	if w.metrics, err = exporterOf(env, "METRICS", "prometheus"); err != nil {
		return exporters{}, err
	}
	if w.metrics == "prometheus" {
		w.metrics = "" // the admin port serves metrics to Prometheus
	}
	return w, nil
}

// exporterOf returns a signal's exporter. other is its alternative to OTLP.
func exporterOf(env map[string]string, signal, other string) (string, error) {
	name := "OTEL_" + signal + "_EXPORTER"
	switch is := env[name]; is {
	case "none":
		return "", nil
	case "":
		if env["OTEL_EXPORTER_OTLP_ENDPOINT"] == "" && env["OTEL_EXPORTER_OTLP_"+signal+"_ENDPOINT"] == "" {
			return "", nil
		}
	case other:
		return other, nil
	case "otlp":
	default:
		return "", fmt.Errorf("%w: %s is %q, expected otlp, %s or none", ErrConfig, name, is, other)
	}
	name = "OTEL_EXPORTER_OTLP_" + signal + "_PROTOCOL"
	if env[name] == "" {
		name = "OTEL_EXPORTER_OTLP_PROTOCOL"
	}
	switch is := env[name]; is {
	case "", "http/protobuf":
		return overHTTP, nil
	case "grpc":
		return overGRPC, nil
	default:
		return "", fmt.Errorf("%w: %s is %q, expected http/protobuf or grpc", ErrConfig, name, is)
	}
}

func (w exporters) newSpanExporter(ctx context.Context, stderr io.Writer) (sdk.SpanExporter, error) {
	switch w.traces {
	case overGRPC:
		return otlptracegrpc.New(ctx)
	case console:
		return stdouttrace.New(stdouttrace.WithWriter(stderr))
	}
	return otlptracehttp.New(ctx)
}

func (w exporters) newMetricExporter(ctx context.Context) (metric.Exporter, error) {
	if w.metrics == overGRPC {
		return otlpmetricgrpc.New(ctx)
	}
	return otlpmetrichttp.New(ctx)
}
