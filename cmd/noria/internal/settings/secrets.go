package settings

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/port/bearer"
)

// A ReadAccess is the set of users that can read a file.
type ReadAccess int

// The levels of read access.
const (
	OwnRead       ReadAccess = iota // only the file's owner and group
	AllRead                         // world-readable
	allReadAsNode                   // world-readable, and the node depends on that
)

// SecretFiles returns the files with plaintext secrets, not just hashes. config is the
// configuration's path, or "".
func SecretFiles(s *Settings, config string) []string {
	g := s.Guards
	all := []string{g.SecretFile, g.Peer.Key, g.Keyring, g.API.Key, g.Admin.Key, s.TLS.Key}
	for _, path := range []string{g.API.Tokens, g.Admin.Tokens} {
		if hasTokens(path) {
			all = append(all, path)
		}
	}
	if s.Policy != nil {
		for _, r := range s.Policy.Routes {
			all = append(all, r.UpstreamTLS.Key)
			for _, k := range r.UpstreamKeys() {
				all = append(all, k.File)
			}
		}
		if w := s.Policy.Webhook; w != nil {
			all = append(all, w.SecretFile)
		}
		files, _ := ConfigFiles(config)
		for _, path := range files {
			if hasPasswords(path, s.Policy) {
				all = append(all, path)
			}
		}
	}
	slices.Sort(all)
	all = slices.Compact(all)
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}

// hasTokens reports whether the file has a plaintext token.
func hasTokens(path string) bool {
	all, err := bearer.Parse(cli.ReadRegular(path))
	return err == nil && slices.ContainsFunc(all, func(t bearer.Token) bool { return t.Secret != "" })
}

// hasPasswords reports whether the file itself contains a credential-like upstream header.
func hasPasswords(path string, p *policy.Policy) bool {
	text := cli.ReadRegular(path)
	var all []map[string]string
	for _, r := range p.Routes {
		all = append(all, r.Headers)
		for i := range r.Upstreams {
			all = append(all, r.UpstreamAt(i).Headers)
		}
	}
	for _, headers := range all {
		for name, value := range headers {
			private := slices.ContainsFunc([]string{"authorization", "key", "token", "secret", "password", "cookie"},
				func(part string) bool {
					return strings.Contains(strings.ToLower(name), part)
				})
			if private && value != "" && bytes.Contains(text, []byte(value)) {
				return true
			}
		}
	}
	return false
}

// ChmodCommand returns a shell command that revokes world access to files, or "" if none have it.
// With isNode, it also keeps them readable by this process's group.
func ChmodCommand(files []string, isNode bool) string {
	var open, foreign []string
	for _, path := range files {
		if full, err := filepath.Abs(path); err == nil {
			path = full
		}
		switch who := Readers(path); {
		case who == allReadAsNode && isNode:
			foreign = append(foreign, cli.ShellQuote(path))
		case who != OwnRead:
			open = append(open, cli.ShellQuote(path))
		}
	}
	var steps []string
	if len(open) > 0 {
		steps = append(steps, "chmod o= "+strings.Join(open, " "))
	}
	if len(foreign) > 0 {
		names := strings.Join(foreign, " ")
		steps = append(steps, "chgrp "+strconv.Itoa(os.Getegid())+" "+names, "chmod g+r,o= "+names)
	}
	return strings.Join(steps, " && ")
}

// CheckSecretPaths extends cli.CheckSecretPaths to the policy. flags must already reflect c, which
// was read from path.
func (c Contents) CheckSecretPaths(flags *pflag.FlagSet, path string) error {
	dir := configDir(path)
	errs := []error{cli.CheckSecretPaths(flags, dir)}
	if c.Policy != nil {
		errs = append(errs, checkIdentityPaths(c.Policy.Identities, path))
		for _, r := range c.Policy.Routes {
			if cli.MayBeSecret(r.UpstreamTLS.Key, dir) {
				errs = append(errs, cli.Usagef("%s: routes.%s.upstream_tls.key %w", path, r.Name, cli.ErrSecretAsPath))
			}
		}
	}
	return errors.Join(errs...)
}

func checkIdentityPaths(i policy.Identities, path string) error {
	var errs []error
	try := func(field, dir, file string) {
		// may be relative to either directory
		if cli.MayBeSecret(file, "") && cli.MayBeSecret(cli.ResolvePath(dir, file), configDir(path)) {
			errs = append(errs, cli.Usagef("%s: identities.%s %w", path, field, cli.ErrSecretAsPath))
		}
	}
	if i.Keys != nil {
		try("keys.file", i.Keys.Dir, i.Keys.File)
	}
	if i.JWT != nil {
		try("jwt.jwks_file", i.JWT.Dir, i.JWT.JWKSFile)
	}
	return errors.Join(errs...)
}
