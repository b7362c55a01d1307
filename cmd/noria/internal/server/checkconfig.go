package server

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/watch"
	"github.com/noriahq/noria/transport/auth"
)

// CheckConfig validates c as serve would. skipFiles skips referenced files and variables; the error
// suggests it if only those are missing. override, if non-nil, sets flags that take precedence over
// c.
func CheckConfig(
	c settings.ConfigText, env map[string]string, override func(*pflag.FlagSet) error, skipFiles bool,
) (s settings.Settings, in settings.Contents, err error) {
	s, in, err = checkSettings(c, env, override, skipFiles)
	if skipFiles {
		if err == nil {
			err = checkGateway(&s, true)
		}
		return s, in, err
	}
	if err == nil {
		err = checkReferencedFiles(&s, env)
	}
	if lacksSecrets(err, s.Policy) {
		if _, _, other := CheckConfig(c, env, override, true); other == nil {
			err = cli.Usagef("%w\nto check %s without the files and environment variables it references, add --skip-files", err, c.Path)
		}
	}
	return s, in, err
}

// lacksSecrets reports whether err may stem from an unreadable file or unset variable. p may be nil.
func lacksSecrets(err error, p *policy.Policy) bool {
	unset := func(r *policy.Route) bool {
		return slices.ContainsFunc(r.UpstreamKeys(), func(k *policy.UpstreamKey) bool { return k.Env != "" && k.Value() == "" })
	}
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, cli.ErrSecretAsPath) ||
		errors.Is(err, settings.ErrProxyVariable) ||
		err != nil && p != nil &&
			(slices.ContainsFunc(p.Routes, unset) || p.Webhook != nil && p.Webhook.SecretEnv != "" && p.Webhook.SecretValue() == "")
}

// withoutFiles copies p without its file and variable references.
func withoutFiles(p *policy.Policy) *policy.Policy {
	bare := *p
	bare.Identities.Keys, bare.Identities.JWT, bare.Routes = nil, nil, nil
	bare.Prices, bare.Webhook = nil, nil
	for _, r := range p.Routes {
		route := *r
		route.UpstreamKey, route.UpstreamTLS = nil, policy.UpstreamTLS{}
		route.Upstreams = nil
		for _, u := range r.Upstreams {
			plain := *u // a new URL has no key; see Route.UpstreamAt
			route.Upstreams = append(route.Upstreams, &plain)
		}
		bare.Routes = append(bare.Routes, &route)
	}
	return &bare
}

// checkReferencedFiles reads certificates, keys, tokens and rules, and joins all errors. It opens
// no port and writes nothing.
func checkReferencedFiles(s *settings.Settings, env map[string]string) error {
	quiet := slog.New(slog.DiscardHandler)
	_, err := LoadGuards(*s, quiet)
	errs := []error{err, s.State.Check(s.Role)}
	if s.TLS.Cert != "" {
		if _, err := certs.New(certs.Config{CertFile: s.TLS.Cert, KeyFile: s.TLS.Key, Logger: quiet}); err != nil {
			errs = append(errs, cli.Usagef("--tls-cert, --tls-key: %w", err))
		}
	}
	if s.RLS.Dir != "" {
		_, err := s.RLS.Read()
		errs = append(errs, s.RLS.ReadHeaders(env), err)
	}
	if s.Gateway.Upstream != nil || Proxies(s.Policy) {
		errs = append(errs, s.Gateway.CheckProxy(func(name string) string { return env[name] }))
	}
	return errors.Join(append(errs, checkGateway(s, false))...)
}

// checkGateway builds a gateway, which opens no port. It reads the policy's files, unless skipFiles is set.
func checkGateway(s *settings.Settings, skipFiles bool) error {
	p, err := settings.PolicyOf(*s)
	if err != nil || !Proxies(p) {
		return err
	}
	if skipFiles {
		p = withoutFiles(p)
	}
	if _, err := gateway.New(gateway.Config{Policy: p, Limiter: new(cluster.Node), Logger: slog.New(slog.DiscardHandler)}); err != nil {
		return cli.Usagef("%w", err)
	}
	return nil
}

// CheckFile validates b, the contents of path.
func CheckFile(path string, b []byte, env map[string]string) (settings.Contents, error) {
	c, err := settings.TextOf(path, b)
	if err != nil {
		return settings.Contents{}, err
	}
	_, in, err := checkSettings(c, env, nil, false)
	return in, err
}

// checkSettings reports all errors in c. It reads only identity and price files, and none with skipFiles.
func checkSettings(
	c settings.ConfigText, env map[string]string, override func(*pflag.FlagSet) error, skipFiles bool,
) (s settings.Settings, in settings.Contents, err error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, &s)
	if override != nil {
		if err := override(flags); err != nil {
			return s, in, err
		}
	}
	in, err = settings.FromText(flags, c, env)
	if err == nil && !skipFiles {
		err = in.CheckPaths(flags, c.Path)
	}
	if err != nil {
		return s, settings.Contents{}, err
	}
	s.Policy = in.Policy
	s.State.IsOptional = override == nil // --state is usually a flag
	whole := strict.Files{{Name: c.Path}}
	if err := s.Check(); err != nil {
		return s, settings.Contents{}, settings.InFileError(whole, err)
	}
	if _, _, err := newNode(s, nil, slog.New(slog.DiscardHandler)); err != nil { // does not open any port or file
		return s, settings.Contents{}, settings.InFileError(whole, err)
	}
	if _, err := settings.PolicyOf(s); err != nil {
		return s, settings.Contents{}, settings.InFileError(whole, err)
	}
	if in.Policy != nil {
		if err := auth.Check(in.Policy); err != nil {
			return s, settings.Contents{}, settings.InFileError(whole, err)
		}
	}
	if in.Policy != nil && !skipFiles {
		callers, err := identity.New(identity.Config{Identities: in.Policy.Identities}) // reads the key files
		var priceWarnings []string
		if err == nil {
			priceWarnings, err = checkPrices(in.Policy)
		}
		if err != nil {
			return s, settings.Contents{}, cli.Usagef("%s: %w", c.Path, err)
		}
		in.Warnings = slices.Concat(in.Warnings, callers.Warnings(), priceWarnings)
	}
	return s, in, nil
}

// checkPrices reads the price file, if any.
func checkPrices(p *policy.Policy) (warnings []string, err error) {
	if p.Prices == nil {
		return nil, nil
	}
	err = watch.New(money.MaxFile, func(contents [][]byte) error {
		prices, err := money.ParsePrices(p.Prices.Path(), contents[0])
		warnings = append(prices.Warnings(), unpricedNames(p, prices)...)
		return err
	}, p.Prices.Path()).Read()
	if err != nil {
		return nil, fmt.Errorf("prices: %w", err)
	}
	return warnings, nil
}

// unpricedNames warns about the upstreams' own model names that a budget cannot price.
func unpricedNames(p *policy.Policy, prices *money.Prices) (warnings []string) {
	hasPrice := func(model string) bool {
		price, _ := prices.Of(policy.BareModelName(model))
		ofGroup, _ := prices.Of(p.ModelName(model))
		return price != nil || ofGroup != nil
	}
	for _, r := range p.Routes {
		if !slices.ContainsFunc(r.Limits, func(l *policy.Limit) bool { return l.Unit == policy.USD }) {
			continue
		}
		for i := range r.Upstreams {
			u := r.UpstreamAt(i)
			for _, own := range slices.Compact(slices.Sorted(maps.Values(u.OwnNames))) {
				if !strings.HasSuffix(own, "*") && !hasPrice(own) {
					warnings = append(warnings, fmt.Sprintf(
						"route %s has a budget, but the model %q of upstream %s has no price; add it to the price file", r.Name, own, u.Name))
				}
			}
		}
	}
	return warnings
}
