package commands

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/auth"
)

// ownPages refuses requests that browsers send to h for pages of other sites. Without it, any page that is open in a
// browser near the node could take tokens and reset buckets. Sub-requests to /v1/auth/ are exempt, because the proxy
// copies the browser's headers into them.
func ownPages(h http.Handler) http.Handler {
	guard := http.NewCrossOriginProtection()
	guard.AddInsecureBypassPattern(auth.Path)
	guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse(w, r, fmt.Errorf("%w: want callers that are no browser, or a server of the page's that asks for it", transport.ErrForeignPage))
	}))
	return guard.Handler(h)
}
