package admit

import (
	"net/http"
	"path"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// metadataPath begins the paths of OAuth protected resource metadata (RFC 9728).
const metadataPath = "/.well-known/oauth-protected-resource/"

// readsLoginMetadata reports whether a request reads such metadata on a route that exists only for
// it. Clients need that document to get their credentials, so it requires none.
func readsLoginMetadata(on *policy.Route, a *policy.Attributes) bool {
	if !strings.HasPrefix(on.Path+"/", metadataPath) || a.Method != http.MethodGet && a.Method != http.MethodHead ||
		len(a.Header["Upgrade"]) > 0 || len(a.Others) > 0 {
		return false
	}
	// No path may lead to another resource of the upstream.
	isPlain := path.Clean(a.Path) == strings.TrimSuffix(a.Path, "/") && !strings.ContainsAny(a.Path, `;%\`)
	return isPlain && (on.UpstreamPath == "" || a.Path == on.Path || strings.Contains(on.UpstreamPath+"/", metadataPath))
}
