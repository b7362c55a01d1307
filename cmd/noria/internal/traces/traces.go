// Package traces exports a node's traces, and the metrics of package metrics, to an OpenTelemetry
// collector. Incoming requests, forwarded checks and upstream requests each get a span.
//
// This package is for applications.
//
// Everything is off by default. These variables enable it:
//
//	OTEL_EXPORTER_OTLP_ENDPOINT             such as http://localhost:4318; enables both signals
//	OTEL_EXPORTER_OTLP_TRACES_ENDPOINT      traces; OTEL_EXPORTER_OTLP_METRICS_ENDPOINT: metrics
//	OTEL_TRACES_EXPORTER                    otlp, console (stderr) or none
//	OTEL_METRICS_EXPORTER                   otlp, prometheus (always on) or none
//	OTEL_EXPORTER_OTLP_PROTOCOL             http/protobuf (default) or grpc; also _TRACES_PROTOCOL and _METRICS_PROTOCOL
//	OTEL_SDK_DISABLED                       true disables everything
//
// The SDK reads the other standard variables, such as OTEL_SERVICE_NAME (default: noria),
// OTEL_TRACES_SAMPLER and OTEL_EXPORTER_OTLP_HEADERS. Context propagates as W3C traceparent,
// tracestate and baggage. HTTP spans follow the semantic conventions, including the path, query
// parameter names without values, and the client address. No span contains a limit, key, header or
// body.
package traces

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	bridge "go.opentelemetry.io/contrib/bridges/prometheus"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
)

// ErrConfig is wrapped by errors about OpenTelemetry's variables.
var ErrConfig = errors.New("invalid OpenTelemetry configuration")

// Config configures a Sender.
type Config struct {
	// Env is the environment. The SDK reads its own variables from the process.
	Env map[string]string

	// Node is the node's ID, Cluster the label of its cluster, and Version the version of the binary.
	Node, Cluster, Version string

	// Attributes, such as service.name, override the defaults. The environment overrides them.
	Attributes []attribute.KeyValue

	// Sampler defaults to OTEL_TRACES_SAMPLER.
	Sampler sdk.Sampler

	// Metrics, if not nil, are exported too.
	Metrics prometheus.Gatherer

	// Stderr receives the console exporter's output.
	Stderr io.Writer

	// Logger reports the enabled signals. Default: discard.
	Logger *slog.Logger
}

// A Sender sends traces and metrics. A nil Sender sends nothing, and its methods return their arguments unchanged. It
// is safe for concurrent use.
type Sender struct {
	node        string
	traces      *sdk.TracerProvider // nil if no traces are sent
	metrics     *metric.MeterProvider
	tracer      trace.Tracer
	propagators propagation.TextMapPropagator
}

// New returns a Sender for the signals that c.Env enables, or nil if there are none. It does not connect yet. Errors
// wrap ErrConfig.
func New(ctx context.Context, c Config) (*Sender, error) {
	w, err := readEnv(c.Env)
	if err != nil || w == (exporters{}) {
		return nil, err
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	of, err := resourceOf(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("%w: OTEL_RESOURCE_ATTRIBUTES: %w", ErrConfig, err)
	}
	s := &Sender{
		node:        c.Node,
		propagators: propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
	}
	if w.traces != "" {
		to, err := w.newSpanExporter(ctx, c.Stderr)
		if err != nil {
			return nil, fmt.Errorf("%w: traces: %w", ErrConfig, err)
		}
		s.traces = sdk.NewTracerProvider(sdk.WithBatcher(redactor{to}), sdk.WithResource(of), sdk.WithSampler(c.Sampler))
		s.tracer = s.traces.Tracer("github.com/noriahq/noria")
	}
	if w.metrics != "" && c.Metrics != nil {
		to, err := w.newMetricExporter(ctx)
		if err != nil {
			s.Close(ctx)
			return nil, fmt.Errorf("%w: metrics: %w", ErrConfig, err)
		}
		all := bridge.NewMetricProducer(bridge.WithGatherer(c.Metrics))
		s.metrics = metric.NewMeterProvider(metric.WithResource(of),
			metric.WithReader(metric.NewPeriodicReader(to, metric.WithProducer(all))))
	}
	c.Logger.Info("OpenTelemetry enabled", "node", c.Node, "traces", w.traces, "metrics", w.metrics)
	return s, nil
}

func resourceOf(ctx context.Context, c Config) (*resource.Resource, error) {
	return resource.New(ctx,
		resource.WithAttributes(
			attribute.String("service.name", "noria"),
			attribute.String("service.version", c.Version),
			attribute.String("service.instance.id", c.Node),
			attribute.String("noria.cluster", c.Cluster),
		),
		resource.WithAttributes(c.Attributes...),
		resource.WithTelemetrySDK(),
		resource.WithFromEnv(),
	)
}

// Close sends the remaining data until ctx ends, and stops s.
func (s *Sender) Close(ctx context.Context) {
	if s == nil {
		return
	}
	if s.traces != nil {
		_ = s.traces.Shutdown(ctx) // an error means that the collector is gone
	}
	if s.metrics != nil {
		_ = s.metrics.Shutdown(ctx)
	}
}

func (s *Sender) spansOn() bool { return s != nil && s.traces != nil }

// HTTP wraps h with a span per request, named after server and the method.
func (s *Sender) HTTP(server string, h http.Handler) http.Handler {
	if !s.spansOn() {
		return h
	}
	return otelhttp.NewHandler(h, server, otelhttp.WithTracerProvider(s.traces), otelhttp.WithMeterProvider(noop.NewMeterProvider()),
		otelhttp.WithPropagators(s.propagators),
		otelhttp.WithSpanNameFormatter(func(server string, r *http.Request) string { return server + " " + methodOf(r) }))
}

// methodOf returns r's method, or "HTTP" for methods that do not exist.
func methodOf(r *http.Request) string {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodConnect, http.MethodOptions, http.MethodTrace:
		return r.Method
	}
	return "HTTP"
}

// GRPC returns the options of a gRPC server with a span for each call, except for health checks.
func (s *Sender) GRPC() []grpc.ServerOption {
	if !s.spansOn() {
		return nil
	}
	return []grpc.ServerOption{grpc.StatsHandler(otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(s.traces), otelgrpc.WithMeterProvider(noop.NewMeterProvider()), otelgrpc.WithPropagators(s.propagators),
		otelgrpc.WithFilter(notHealth),
	))}
}

// Upstream wraps a transport to create spans and propagate the trace.
func (s *Sender) Upstream(to http.RoundTripper) http.RoundTripper {
	if !s.spansOn() {
		return to
	}
	return otelhttp.NewTransport(to, otelhttp.WithTracerProvider(s.traces), otelhttp.WithMeterProvider(noop.NewMeterProvider()),
		otelhttp.WithPropagators(s.propagators),
		otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string { return "upstream " + methodOf(r) }))
}

const stopTimeout = 3 * time.Second

// Stop is Close with a timeout of 3 seconds.
func (s *Sender) Stop() {
	if s == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	s.Close(ctx)
}
