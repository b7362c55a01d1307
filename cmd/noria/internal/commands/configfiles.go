package commands

import (
	"errors"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/gateway"
)

// checkConfig checks c as serve would, and returns its settings and its contents. If skipFiles is set, it reads nothing that c
// names. If such files or variables are missing and the rest is valid, the error names the flag that skips them.
func checkConfig(c configText, env map[string]string, skipFiles bool) (s settings, in contents, err error) {
	s, in, err = checkSettings(c, env, skipFiles)
	if skipFiles {
		if err == nil {
			bare := s
			bare.policy = withoutFiles(s.policy)
			err = bare.checkGateway(slog.New(slog.DiscardHandler))
		}
		return s, in, err
	}
	if err == nil {
		err = s.checkNamed(env)
	}
	if lacksSecrets(err, s.policy) {
		if _, _, other := checkConfig(c, env, true); other == nil {
			err = cli.Usagef("%w\nto check %s without the files and variables that it names, add --skip-files", err, c.path)
		}
	}
	return s, in, err
}

// lacksSecrets reports whether err may be due to a file that cannot be opened, or to a variable of p that is not set. p may be
// nil.
func lacksSecrets(err error, p *policy.Policy) bool {
	unset := func(r *policy.Route) bool {
		return r.UpstreamKey != nil && r.UpstreamKey.Env != "" && r.UpstreamKey.Value() == ""
	}
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, cli.ErrMisplaced) ||
		err != nil && p != nil && slices.ContainsFunc(p.Routes, unset)
}

// withoutFiles returns a copy of p that names no file and no variable, for gateway.New. p may be nil.
func withoutFiles(p *policy.Policy) *policy.Policy {
	if p == nil {
		return nil
	}
	bare := *p
	bare.Identities.Keys, bare.Identities.JWT, bare.Routes = nil, nil, nil
	for _, r := range p.Routes {
		route := *r
		route.UpstreamKey, route.UpstreamTLS = nil, policy.UpstreamTLS{}
		bare.Routes = append(bare.Routes, &route)
	}
	return &bare
}

// checkNamed reads the files that a node with the settings s opens when it starts: certificates, keys, tokens and
// rules. The error joins everything that is wrong with them. checkNamed opens no port and writes nothing.
func (s *settings) checkNamed(env map[string]string) error {
	quiet := slog.New(slog.DiscardHandler)
	_, err := openLocks(*s, quiet)
	wrong := []error{err, s.saves.check(s.role)}
	if s.tls.cert != "" {
		if _, err := certs.New(certs.Config{CertFile: s.tls.cert, KeyFile: s.tls.key, Logger: quiet}); err != nil {
			wrong = append(wrong, cli.Usagef("--tls-cert, --tls-key: %w", err))
		}
	}
	if s.rls.dir != "" {
		_, err := s.rls.read()
		wrong = append(wrong, s.rls.readHeaders(env), err)
	}
	return errors.Join(append(wrong, s.checkGateway(quiet))...)
}

// checkGateway creates the gateway that s describes, which reads the files of its policy. It opens no port.
func (s *settings) checkGateway(log *slog.Logger) error {
	p, err := policyOf(*s)
	if err != nil || !proxies(p) {
		return err
	}
	if _, err := gateway.New(gateway.Config{Policy: p, Limiter: new(cluster.Node), Logger: log}); err != nil {
		return cli.Usagef("%w", err)
	}
	return nil
}
