package mcproute

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/admit"
)

// A client of an MCP server finds its authorization server in the metadata of the protected resource (RFC 9728), to which
// a 401 refers. The gateway derives that document from the issuer of the policy's tokens.

// metadataPath is the path of the metadata, before the path of their resource.
const metadataPath = "/.well-known/oauth-protected-resource"

// loginServer returns the authorization server whose bearer tokens p accepts, or "" if p names none.
func loginServer(p *policy.Policy) string {
	jwt := p.Identities.JWT
	if jwt == nil || jwt.Header != "" || !strings.HasPrefix(jwt.Issuer, "https://") && !strings.HasPrefix(jwt.Issuer, "http://") {
		return ""
	}
	return jwt.Issuer
}

// publicURL returns the URL at which the client of r reaches the given path.
func (p *Plugin) publicURL(v *admit.Version, r *http.Request, path string) string {
	h := http.Header{}
	p.describeOrigin(h, r, v.Callers.Trusts(r))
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

// referToLogin adds the URL of the metadata to the challenge in h, the header of a refusal of r.
func (rc *rpcCall) referToLogin(h http.Header, r *http.Request) {
	challenge := h.Get("WWW-Authenticate")
	if challenge == "" || loginServer(rc.version.Policy) == "" {
		return
	}
	path := metadataPath
	if r.URL.Path != "/" {
		path += r.URL.Path
	}
	h.Set("WWW-Authenticate", challenge+`, resource_metadata="`+strings.ReplaceAll(rc.plugin.publicURL(rc.version, r, path), `"`, "%22")+`"`)
}

// offerMetadata returns the writer for the answer to r. If r asks for the metadata of a route of kind mcp, that writer replaces
// a 401 or 404 by the gateway's document. So an upstream's own document counts wherever a client can read it.
func (p *Plugin) offerMetadata(v *admit.Version, w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	path, ok := strings.CutPrefix(r.URL.Path, metadataPath)
	if !ok || r.Method != http.MethodGet || path != "" && path[0] != '/' {
		return w
	}
	route, server := v.Policy.Route(r.Host, http.MethodPost, cmp.Or(path, "/")), loginServer(v.Policy)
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

// A metadataWriter replaces an answer with the status 401 or 404 by metadata.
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
	h.Set("Cache-Control", "no-store") // the document depends on headers of the request
	h.Set("Access-Control-Allow-Origin", "*")
	m.ResponseWriter.WriteHeader(http.StatusOK)
	_ = json.NewEncoder(m.ResponseWriter).Encode(m.metadata) // an error means that the client is gone
}

// Write implements io.Writer.
func (m *metadataWriter) Write(p []byte) (int, error) {
	if m.replaced {
		return len(p), nil
	}
	return m.ResponseWriter.Write(p)
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (m *metadataWriter) Unwrap() http.ResponseWriter { return m.ResponseWriter }
