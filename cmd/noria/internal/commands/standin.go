package commands

import (
	"errors"
	"net"
	"net/http"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/rls"
	"github.com/noriahq/noria/transport/rls/descriptors"
	"github.com/noriahq/noria/transport/rls/xds"
	"github.com/noriahq/noria/transport/socket"
	"github.com/noriahq/noria/transport/traces"
)

// A standIn has the further settings of a node that replaces Envoy's ratelimit service. No flags set them.
type standIn struct {
	http        string // address of /healthcheck and /json, without TLS
	metrics     string // address of the page for Prometheus, "" for none
	metricsPath string
	plane       *xds.Config   // control plane that pushes rules; nil if they are in a folder
	eager       bool          // whether the node is ready before it has rules
	traces      traces.Config // has only the fields that the variables set
}

// followPlane creates a rate limit service that applies the rules of the control plane. Without a control plane, it
// does nothing.
func (s *server) followPlane() error {
	in := s.settings.standIn
	if in == nil || in.plane == nil {
		return nil
	}
	service, err := rls.New(rls.Config{Limiter: s.counted("rls"), Headers: s.settings.rls.headers, Costs: s.settings.rls.costs, Awaited: true, Logger: s.log})
	if err != nil {
		return err
	}
	r := &rules{log: s.log, service: service, noted: s.inForce.useRules}
	c := *in.plane
	c.Logger, c.Refused = s.log, r.told
	c.Use = func(read *descriptors.Rules, hash uint64) {
		r.use(read, hash)
		r.told(nil)
	}
	if r.plane, err = xds.New(c); err != nil {
		return err
	}
	if !in.eager {
		s.limiter.configured = r.plane.Configured()
	}
	s.rules = r
	return nil
}

// openStandIn opens the ports of a stand-in that have no flag.
func (s *server) openStandIn() error {
	in := s.settings.standIn
	if in == nil {
		return nil
	}
	routes := append(s.rules.routes(s.limiter, Anyone), Route{Access: Anyone, Handler: http.NotFoundHandler()})
	open, err := s.openPlain("PORT", "ratelimit", in.http, HTTP{Server: s.plainServer(holding), Routes: routes})
	attrs := []any{"http", open}
	if in.metrics != "" {
		page := Route{Path: in.metricsPath + "{$}", Access: Anyone, Priority: Exempt, AnySite: true, Handler: metrics.Handler(s.registry)}
		open, wrong := s.openPlain("PROMETHEUS_ADDR", "metrics", in.metrics, HTTP{Server: s.plainServer(holding), Routes: []Route{page}, KeepConns: true})
		attrs, err = append(attrs, "metrics", open), errors.Join(err, wrong)
	}
	if err == nil {
		s.log.Info("standing in for Envoy's ratelimit service", attrs...)
	}
	return err
}

// openPlain opens addr for p, without TLS or tokens, and returns its actual address. The first argument names the environment
// variable that sets addr.
func (s *server) openPlain(variable, name, addr string, p Protocol) (open string, err error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return "", cli.Usagef("%s: %w", variable, err)
	}
	return l.Addr().String(), s.openDoor(name, socket.Listener(l), &Lock{Grants: []Access{Anyone}}, p)
}
