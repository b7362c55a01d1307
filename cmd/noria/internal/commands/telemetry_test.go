package commands

import (
	"compress/gzip"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	collectormetrics "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	collectortrace "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/fleet"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A collector is an OTLP receiver, over HTTP and gRPC.
type collector struct {
	collectortrace.UnimplementedTraceServiceServer
	mu      sync.Mutex
	spans   []received      // guarded by mu
	metrics map[string]bool // names of metrics, with their node; guarded by mu
	updated chan struct{}   // signals new data
}

// received is a span with the ID of the node that sent it.
type received struct {
	*tracepb.Span
	node, service string
}

// metricsService is a separate type because both services have an Export method.
type metricsService struct {
	collectormetrics.UnimplementedMetricsServiceServer
	c *collector
}

func (c *collector) Export(
	_ context.Context, m *collectortrace.ExportTraceServiceRequest,
) (*collectortrace.ExportTraceServiceResponse, error) {
	defer c.notify()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range m.GetResourceSpans() {
		for _, s := range r.GetScopeSpans() {
			for _, span := range s.GetSpans() {
				of := r.GetResource().GetAttributes()
				c.spans = append(c.spans, received{span, attributeOf(of, "service.instance.id"), attributeOf(of, "service.name")})
			}
		}
	}
	return &collectortrace.ExportTraceServiceResponse{}, nil
}

func (n metricsService) Export(
	_ context.Context, m *collectormetrics.ExportMetricsServiceRequest,
) (*collectormetrics.ExportMetricsServiceResponse, error) {
	defer n.c.notify()
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	for _, r := range m.GetResourceMetrics() {
		for _, s := range r.GetScopeMetrics() {
			for _, one := range s.GetMetrics() {
				n.c.metrics[attributeOf(r.GetResource().GetAttributes(), "service.instance.id")+" "+one.GetName()] = true
			}
		}
	}
	return &collectormetrics.ExportMetricsServiceResponse{}, nil
}

func attributeOf(all []*commonpb.KeyValue, key string) string {
	for _, a := range all {
		if a.GetKey() == key {
			if n, ok := a.GetValue().GetValue().(*commonpb.AnyValue_IntValue); ok {
				return fmt.Sprint(n.IntValue)
			}
			return a.GetValue().GetStringValue()
		}
	}
	return ""
}

// ServeHTTP receives OTLP in protobuf.
func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in io.Reader = r.Body
	if r.Header.Get("Content-Encoding") == "gzip" {
		z, err := gzip.NewReader(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		in = z
	}
	b, err := io.ReadAll(in)
	if err == nil && r.URL.Path == "/v1/traces" {
		m := new(collectortrace.ExportTraceServiceRequest)
		if err = proto.Unmarshal(b, m); err == nil {
			_, err = c.Export(r.Context(), m)
		}
	} else if err == nil {
		m := new(collectormetrics.ExportMetricsServiceRequest)
		if err = proto.Unmarshal(b, m); err == nil {
			_, err = metricsService{c: c}.Export(r.Context(), m)
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
}

func (c *collector) find(fits func(s received) bool) (received, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if fits(s) {
			return s, true
		}
	}
	return received{}, false
}

func (c *collector) hasMetric(node, metric string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.metrics[node+" "+metric]
}

func (c *collector) notify() {
	select {
	case c.updated <- struct{}{}:
	default:
	}
}

// waitUntil rechecks the condition whenever data arrives.
func (c *collector) waitUntil(t *testing.T, what string, is func() bool) {
	t.Helper()
	for deadline := time.After(waitTimeout); !is(); {
		select {
		case <-c.updated:
		case <-deadline:
			t.Fatalf("after %v still no %s", waitTimeout, what)
		}
	}
}

const (
	traceID = "0af7651916cd43dd8448eb211c80319c"
	parent  = "00-" + traceID + "-b7ad6b7169203331-01"
)

// Traces cover forwarded checks and upstream requests, and metrics are exported, over both OTLP transports.
func TestOpenTelemetry(t *testing.T) {
	testtier.Realtime(t)
	for _, protocol := range []string{"http/protobuf", "grpc"} {
		t.Run(protocol, func(t *testing.T) {
			c := &collector{metrics: map[string]bool{}, updated: make(chan struct{}, 1)}
			var upstreamHeaders sync.Map
			upstream := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				upstreamHeaders.Store("traceparent", r.Header.Get("Traceparent"))
			}))
			defer upstream.Close()
			env := []string{
				"OTEL_EXPORTER_OTLP_ENDPOINT=" + startCollector(t, c, protocol), "OTEL_EXPORTER_OTLP_PROTOCOL=" + protocol,
				"OTEL_SERVICE_NAME=limits", "OTEL_BSP_SCHEDULE_DELAY=50", "OTEL_METRIC_EXPORT_INTERVAL=100",
			}
			for _, e := range env { // the SDK reads these from the process
				name, value, _ := strings.Cut(e, "=")
				t.Setenv(name, value)
			}
			r := start(t, env, "fleet", "--free-ports", "--output", "json", "--nodes", "2", "--upstream", upstream.URL)
			var d fleet.Report
			if err := json.Unmarshal([]byte(r.waitLine(r.out, `"nodes"`)), &d); err != nil {
				t.Fatal(err)
			}
			for i := range 20 { // the other node holds about half of the keys
				postTraced(t, "http://"+d.Nodes[0].API+"/v1/check",
					fmt.Sprintf(`{"checks":[{"key":"k%d","limit":"100/s"},{"key":"l%d","limit":"100/s"}]}`, i, i))
				postTraced(t, "http://"+d.Nodes[0].API+"/v1/check", fmt.Sprintf(`{"key":"k%d","limit":"100/s"}`, i))
			}
			var hop received
			c.waitUntil(t, "span of a forwarded check", func() (ok bool) {
				// Each retry has its own span.
				hop, ok = c.find(func(s received) bool {
					return s.GetName() == "forward check" && s.node == "node-1" &&
						attributeOf(s.GetAttributes(), "noria.answer") == "decided"
				})
				return ok
			})
			for key, want := range map[string]string{
				"noria.node": "node-1", "noria.peer": "node-2", "noria.hop": "0", "noria.checks": "1",
			} {
				if got := attributeOf(hop.GetAttributes(), key); got != want && (key != "noria.checks" || got != "2") {
					t.Errorf("the hop has %s %q, want %s: %v", key, got, want, hop.GetAttributes())
				}
			}
			if hop.service != "limits" || hex.EncodeToString(hop.GetTraceId()) != traceID {
				t.Errorf("the hop is of service %s and trace %x, want those of the variables and of the caller",
					hop.service, hop.GetTraceId())
			}
			c.waitUntil(t, "span of the request", func() bool {
				s, ok := c.find(func(s received) bool { return string(s.GetSpanId()) == string(hop.GetParentSpanId()) })
				return ok && s.GetName() == "api POST" && hex.EncodeToString(s.GetParentSpanId()) == "b7ad6b7169203331"
			})
			c.waitUntil(t, "spans of single and multi-key checks", func() bool {
				_, all := c.find(func(s received) bool {
					return s.GetName() == "forward check" && attributeOf(s.GetAttributes(), "noria.checks") == "2"
				})
				_, one := c.find(func(s received) bool {
					return s.GetName() == "forward check" && attributeOf(s.GetAttributes(), "noria.checks") == "1"
				})
				return all && one
			})
			postTraced(t, "http://"+d.Nodes[0].HTTP+"/x", "")
			var up received
			c.waitUntil(t, "span of a request to the upstream", func() (ok bool) {
				up, ok = c.find(func(s received) bool { return s.GetName() == "upstream POST" })
				return ok
			})
			if got, _ := upstreamHeaders.Load("traceparent"); got != "00-"+traceID+"-"+hex.EncodeToString(up.GetSpanId())+"-01" {
				t.Errorf("the upstream received %v, want trace %s and span %x", got, traceID, up.GetSpanId())
			}
			for _, name := range []string{
				"noria_decisions_total", "noria_partitions", "noria_check_duration_seconds",
				"noria_peer_round_trip_seconds", "go_goroutines",
			} {
				c.waitUntil(t, name, func() bool { return c.hasMetric("node-1", name) })
			}
			c.waitUntil(t, "metrics of the other node", func() bool { return c.hasMetric("node-2", "noria_partitions") })
		})
	}
}

// startCollector returns the endpoint URL.
func startCollector(t *testing.T, c *collector, protocol string) string {
	t.Helper()
	if protocol != "grpc" {
		s := httptest.NewServer(c)
		t.Cleanup(s.Close)
		return s.URL
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	collectortrace.RegisterTraceServiceServer(s, c)
	collectormetrics.RegisterMetricsServiceServer(s, metricsService{c: c})
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return "http://" + l.Addr().String()
}

func postTraced(t *testing.T, url, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Traceparent", parent)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Fatalf("%s returns %d", url, res.StatusCode)
	}
}

// Unsupported values are errors. Nothing is exported by default or when disabled.
func TestOpenTelemetryVariables(t *testing.T) {
	testtier.Realtime(t)
	for _, c := range []struct{ env, wantErr string }{
		{"OTEL_TRACES_EXPORTER=jaeger", `OTEL_TRACES_EXPORTER is "jaeger", expected otlp, console or none`},
		{"OTEL_METRICS_EXPORTER=statsd", `OTEL_METRICS_EXPORTER is "statsd", expected otlp, prometheus or none`},
		{
			"OTEL_TRACES_EXPORTER=otlp|OTEL_EXPORTER_OTLP_PROTOCOL=http/json",
			`OTEL_EXPORTER_OTLP_PROTOCOL is "http/json", expected http/protobuf or grpc`,
		},
	} {
		r := start(t, strings.Split(c.env, "|"), append([]string{"serve"}, withFreePorts()...)...)
		if status := r.wait(); status != cli.StatusUsage || !strings.Contains(r.err.String(), c.wantErr) {
			t.Errorf("with %s serve exits with %d, %s, want %d and %s", c.env, status, r.err, cli.StatusUsage, c.wantErr)
		}
	}
	for _, env := range []string{
		"", "OTEL_SDK_DISABLED=true|OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1",
		"OTEL_TRACES_EXPORTER=none|OTEL_METRICS_EXPORTER=prometheus|OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1",
	} {
		r := start(t, strings.Split(env, "|"), append([]string{"serve"}, withFreePorts()...)...)
		r.waitLine(r.err, `"msg":"ready"`)
		r.stop()
		r.wait()
		if strings.Contains(r.err.String(), "OpenTelemetry") {
			t.Errorf("with %q something is sent: %s", env, r.err)
		}
	}
}
