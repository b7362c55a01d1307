package gateway

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/policy"
)

// errHealthPath replaces package url's error, which quotes the upstream's path.
var errHealthPath = errors.New("health.path does not form a valid URL with the upstream's; escape its special characters")

// newHealthCheck implements upstream.Config.NewCheck. A check has the headers and key of a real request to u.
func (s *backend) newHealthCheck(ctx context.Context, u *upstream.Server) (*http.Request, error) {
	path, query, _ := strings.Cut(s.route.Health.Path, "?")
	target := u.URL.JoinPath(path)
	target.RawQuery = cmp.Or(query, target.RawQuery)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, errHealthPath
	}
	r.Host = s.route.Health.Host
	if r.Host == "" && s.route.UpstreamHost != policy.KeepHost {
		r.Host = s.route.UpstreamHost
	}
	r.Header.Set("User-Agent", "noria-health")
	s.setRouteHeaders(r.Header)
	s.setOwnHeaders(r, u)
	return r, nil
}
