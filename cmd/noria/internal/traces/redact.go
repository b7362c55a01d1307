package traces

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/noriahq/noria/internal/ratelog"
)

// A redactor is an exporter that strips possible secrets from spans: query values and quoted
// upstream responses.
type redactor struct{ sdk.SpanExporter }

// ExportSpans implements sdk.SpanExporter.
func (r redactor) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	redacted := make([]sdk.ReadOnlySpan, len(spans))
	for i, s := range spans {
		redacted[i] = redactedSpan{s}
	}
	return r.SpanExporter.ExportSpans(ctx, redacted)
}

type redactedSpan struct{ sdk.ReadOnlySpan }

// Status implements sdk.ReadOnlySpan.
func (s redactedSpan) Status() sdk.Status {
	status := s.ReadOnlySpan.Status()
	status.Description = ratelog.Redact(status.Description)
	return status
}

// Attributes implements sdk.ReadOnlySpan.
func (s redactedSpan) Attributes() []attribute.KeyValue {
	all := slices.Clone(s.ReadOnlySpan.Attributes())
	for i, a := range all {
		switch a.Key {
		case "url.query":
			all[i].Value = attribute.StringValue(withoutValues(a.Value.AsString()))
		case "url.full":
			if url, query, ok := strings.Cut(a.Value.AsString(), "?"); ok {
				all[i].Value = attribute.StringValue(url + "?" + withoutValues(query))
			}
		}
	}
	return all
}

// withoutValues returns query with REDACTED in place of each value, as OpenTelemetry's conventions require. A
// parameter without a name counts as a value.
func withoutValues(query string) string {
	if query == "" {
		return ""
	}
	params := strings.Split(query, "&")
	for i, p := range params {
		name, _, ok := strings.Cut(p, "=")
		if !ok {
			params[i] = "REDACTED"
			continue
		}
		params[i] = name + "=REDACTED"
	}
	return strings.Join(params, "&")
}
