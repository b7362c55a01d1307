// Package rules supplies middleware limits from a policy file:
//
//	r, err := rules.Open(ctx, fleet, "noria.yaml")
//	limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, r.StrictLimits)
//
// This package is for applications. It is separate so that other services do not link the policy parser.
package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/middleware"
)

// Rules are the limits, routes and identities of a policy. They are safe for concurrent use.
type Rules struct {
	active  *admit.Rules
	callers *callers.Service // nil without an embedded node
	log     *slog.Logger
}

// Open returns the Rules of a policy file. Routes need no upstreams, all limits must count
// requests, and environment variables override nothing. Errors wrap middleware.ErrConfig.
//
// Until ctx ends, changes to the file and to its key files apply within a few seconds. An invalid
// change is logged, and the last valid policy stays active. Afterwards the Rules keep working, but
// read no files.
//
// fleet is usually a *noria.Fleet. The Rules then follow the cluster's overrides, grants and API
// keys, record rejections for "noria usage", and use the Fleet's logger. A *cluster.Node differs
// only in logging to slog.Default(). With a *client.Client, only the files apply, which Open logs.
func Open(ctx context.Context, fleet middleware.Checker, file string) (*Rules, error) {
	var r *Rules
	files := watch.New(strict.MaxText, func(contents [][]byte) (err error) {
		if r != nil {
			return r.replace(ctx, file, contents[0])
		}
		r, err = OpenBytes(ctx, fleet, file, contents[0])
		return err
	}, file)
	if err := files.Read(); errors.Is(err, middleware.ErrConfig) {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	go func() { _ = files.Run(ctx, r.logReload) }() // it returns nil
	return r, nil
}

// OpenBytes is Open for a policy that does not change, such as an embedded file. name is the file
// name in errors, and relative paths in the policy start at its directory.
func OpenBytes(ctx context.Context, fleet middleware.Checker, name string, text []byte) (*Rules, error) {
	r, err := newRules(fleet, name, text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	go func() {
		_ = r.active.Run(ctx) // it returns nil
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			r.log.Warn("the policy and its key files are not reloaded, because the context of Open has expired: pass one without a deadline")
		}
	}()
	return r, nil
}

func newRules(fleet middleware.Checker, name string, text []byte) (*Rules, error) {
	if fleet == nil {
		return nil, errors.New("the fleet is nil; expected the result of noria.Start")
	}
	p, err := parse(name, text)
	if err != nil {
		return nil, err
	}
	r := &Rules{log: slog.Default()}
	if f, ok := fleet.(interface{ Logger() *slog.Logger }); ok {
		r.log = f.Logger()
	}
	c, node := admit.Config{Policy: p, Logger: r.log}, nodeOf(fleet)
	if node != nil {
		c = c.At(node)
	}
	if r.active, err = admit.New(c); err != nil {
		return nil, err
	}
	r.warn(p)
	if node == nil {
		r.log.Warn("the cluster's overrides, grants and API keys do not apply to the policy, because this process has no node")
		return r, nil
	}
	r.callers, err = callers.New(callers.Config{Node: node, Rules: r.active})
	return r, err
}

// nodeOf returns the embedded node of fleet, or nil.
func nodeOf(fleet middleware.Checker) *cluster.Node {
	if f, ok := fleet.(interface{ Node() *cluster.Node }); ok {
		return f.Node()
	}
	node, _ := fleet.(*cluster.Node)
	return node
}

// parse returns a policy that middleware can serve.
func parse(name string, text []byte) (*policy.Policy, error) {
	p, err := policy.Parse(name, text, nil)
	if err != nil {
		return nil, err
	}
	if len(p.Routes) == 0 { // such as a file that is being written
		return nil, fmt.Errorf("%s has no routes, so every request would get 404: add one", name)
	}
	for _, l := range p.Limits {
		if l.Unit != policy.Requests {
			return nil, fmt.Errorf("%s: limit %s counts %v; expected requests: only a gateway can count other units", name, l.Name, l.Unit)
		}
	}
	return p, nil
}

// replace activates another policy, or changes nothing if it is invalid.
func (r *Rules) replace(ctx context.Context, name string, text []byte) error {
	p, err := parse(name, text)
	if err != nil {
		return err
	}
	use, err := r.active.Prepare(p)
	if err != nil {
		return err
	}
	before := r.active.Current().Policy
	use()
	r.warn(p)
	if r.callers != nil {
		r.callers.WarnOrphans(ctx, r.log, before)
	}
	return nil
}

func (r *Rules) logReload(err error) {
	if err != nil {
		r.log.Error("policy reload failed; keeping the previous policy", "err", err)
		return
	}
	r.log.Info("policy reloaded")
}

// warn logs the warnings of "noria config check" about p.
func (r *Rules) warn(p *policy.Policy) {
	for _, warning := range p.Warnings() {
		r.log.Warn("risky setting in the policy", "err", warning)
	}
}
