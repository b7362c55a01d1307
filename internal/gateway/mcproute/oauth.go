package mcproute

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

// MCP clients discover the authorization server through protected resource metadata (RFC 9728),
// linked from a 401. The gateway derives it from the policy's token issuer.

// metadataPath precedes the resource's path.
const metadataPath = "/.well-known/oauth-protected-resource"

func authorizationServer(p *policy.Policy) string {
	jwt := p.Identities.JWT
	if jwt == nil || jwt.Header != "" || !strings.HasPrefix(jwt.Issuer, "https://") && !strings.HasPrefix(jwt.Issuer, "http://") {
		return ""
	}
	return jwt.Issuer
}

// publicURL returns path's URL as the client sees it.
func (p *Plugin) publicURL(v *admit.Version, r *http.Request, path string) string {
	h := http.Header{}
	p.setForwarded(h, r, v.Callers.Trusts(r))
	first := func(name string) string { // each proxy may have appended a value
		value, _, _ := strings.Cut(h.Get(name), ",")
		return strings.TrimSpace(value)
	}
	u := url.URL{Scheme: "http", Host: first("X-Forwarded-Host"), Path: path}
	if strings.EqualFold(first("X-Forwarded-Proto"), "https") {
		u.Scheme = "https"
	}
	return u.String()
}

// addMetadataURL extends a rejection's challenge.
func (rc *rpcCall) addMetadataURL(h http.Header, r *http.Request) {
	challenge := h.Get("WWW-Authenticate")
	if challenge == "" || authorizationServer(rc.version.Policy) == "" {
		return
	}
	path := metadataPath
	if r.URL.Path != "/" {
		path += r.URL.Path
	}
	h.Set("WWW-Authenticate",
		challenge+`, resource_metadata="`+strings.ReplaceAll(rc.plugin.publicURL(rc.version, r, path), `"`, "%22")+`"`)
}

// offerMetadata serves the gateway's document for an MCP route as a fallback, so a readable
// upstream document takes precedence.
func (p *Plugin) offerMetadata(v *admit.Version, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	path, ok := strings.CutPrefix(r.URL.Path, metadataPath)
	if !ok || r.Method != http.MethodGet || path != "" && path[0] != '/' {
		return w
	}
	route, server := v.Policy.Route(r.Host, http.MethodPost, cmp.Or(path, "/")), authorizationServer(v.Policy)
	if route == nil || route.Kind != policy.MCP || server == "" {
		return w
	}
	return &metadataWriter{ResponseWriter: w, metadata: resourceMetadata{p.publicURL(v, r, path), []string{server}, []string{"header"}}}
}

// resourceMetadata is the document of RFC 9728.
type resourceMetadata struct {
	Resource string   `json:"resource"`
	Servers  []string `json:"authorization_servers"`
	Methods  []string `json:"bearer_methods_supported"`
}

// A metadataWriter replaces a 401 or 404 with metadata.
type metadataWriter struct {
	http.ResponseWriter
	metadata resourceMetadata
	replaced bool
}

// WriteHeader implements http.ResponseWriter.
func (m *metadataWriter) WriteHeader(status int) {
	if m.replaced = status == http.StatusUnauthorized || status == http.StatusNotFound; !m.replaced {
		m.ResponseWriter.WriteHeader(status)
		return
	}
	h := m.Header()
	clear(h)
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store") // depends on request headers
	h.Set("Access-Control-Allow-Origin", "*")
	m.ResponseWriter.WriteHeader(http.StatusOK)
	_ = json.NewEncoder(m.ResponseWriter).Encode(m.metadata) // the client may be gone
}

// Write implements io.Writer.
func (m *metadataWriter) Write(p []byte) (int, error) {
	if m.replaced {
		return len(p), nil
	}
	return m.ResponseWriter.Write(p)
}

// Unwrap supports http.ResponseController.
func (m *metadataWriter) Unwrap() http.ResponseWriter { return m.ResponseWriter }
