package pki

import (
	"errors"
	"io/fs"
	"net"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/certs"
)

// secure makes the files of a fleet with TLS and tokens.
func (i *initial) secure(program string, names []string) error {
	if len(names) == 0 {
		for n := range i.nodes {
			names = append(names, "node-"+strconv.Itoa(n+1))
		}
	}
	seats, err := i.seats(names)
	if err != nil {
		return err
	}
	if err := i.check(seats); err != nil {
		return err
	}
	if err := i.rehearse(seats); err != nil {
		return err
	}
	authority, err := i.authority()
	if err != nil {
		return err
	}
	for _, s := range seats {
		if err := i.certify(authority, s); err != nil {
			return err
		}
	}
	if err := i.furnish(seats); err != nil {
		return err
	}
	i.next(program, seats)
	return nil
}

// rehearse makes the certificates and configuration files of seats in memory, and returns the first error. So nothing
// is written that could not be used.
func (i *initial) rehearse(seats []seat) error {
	if !printed(i.label) {
		return cli.Usagef("--label is %q: must not contain line breaks or other unprintable characters", i.label)
	}
	a, err := newCA()
	if err != nil {
		return err
	}
	for _, s := range seats {
		if _, _, err := a.Issue(time.Now(), time.Hour, i.namesOf(s)...); err != nil {
			return cli.Usagef("certificate of %s: %w", s.name, err)
		}
		if _, err := server.CheckFile(s.name+".yaml", i.config(s, seats), nil); err != nil {
			return cli.Usagef("node %q would have an invalid configuration file: %w", s.name, err)
		}
	}
	return nil
}

// printed reports whether all characters of s are printable.
func printed(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

// seats returns the seats of the named nodes.
func (i *initial) seats(names []string) ([]seat, error) {
	before, err := fs.Glob(i.folder.FS(), "*.yaml")
	if err != nil {
		return nil, err
	}
	var all []seat
	seen := map[string]bool{}
	for at, text := range names {
		name, host, named := strings.Cut(text, "=")
		s := seat{name: name, host: host, at: at}
		if !printed(text) {
			return nil, cli.Usagef("name %q: must not contain line breaks or other unprintable characters", text)
		}
		if err := ring.Member(name).Validate(); err != nil || !filepath.IsLocal(name) || filepath.Base(name) != name || name == "ca" {
			return nil, cli.Usagef("name %q: must be a valid file name, such as node-1", name)
		}
		if named && (host == "" || strings.ContainsAny(host, "/: ") && net.ParseIP(host) == nil) {
			return nil, cli.Usagef("%q: expected NAME=HOST with an IP or a DNS name, without a port", text)
		}
		if seen[name] {
			return nil, cli.Usagef("%s is named twice", name)
		}
		seen[name] = true
		if number, err := strconv.Atoi(name[strings.LastIndexByte(name, '-')+1:]); err == nil && strings.Contains(name, "-") && number > 0 && number <= 1000 {
			s.at = number - 1
		} else if !i.force {
			s.at += len(before)
		}
		all = append(all, s)
	}
	return all, nil
}

// check returns an error if a file would be overwritten.
func (i *initial) check(seats []seat) error {
	if i.force {
		return nil
	}
	var there []string
	for _, s := range seats {
		for _, end := range []string{".crt", ".key", ".gossip", ".yaml"} {
			if i.has(s.name + end) {
				there = append(there, s.name+end)
				break
			}
		}
	}
	if len(there) > 0 {
		return cli.Usagef("%s already contains %s: add nodes under new names, renew certificates with --renew, or overwrite everything with --force", i.dir, strings.Join(there, ", "))
	}
	return nil
}

// has reports whether the folder has a file with the given name.
func (i *initial) has(name string) bool {
	_, err := i.folder.Lstat(name)
	return err == nil
}

// write creates or replaces a file in the folder atomically.
func (i *initial) write(name string, mode fs.FileMode, b []byte) error {
	d, err := i.draft(name, mode, b)
	if err != nil {
		return err
	}
	defer d.discard()
	return d.publish()
}

// authority returns the existing CA, or a new one.
func (i *initial) authority() (*certs.Authority, error) {
	if i.has(FileCA) && !i.force || i.renew {
		cert, err := i.folder.ReadFile(FileCA)
		if err != nil {
			return nil, cli.Usagef("the CA: %w", err)
		}
		key, err := i.folder.ReadFile(FileCAKey)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, cli.Usagef("%s has no %s, the CA private key required for signing: "+
				"copy it from where the directory was created, or create a new CA with \"noria config renew --ca --dir %[1]s\"", i.dir, FileCAKey)
		}
		if err != nil {
			return nil, cli.Usagef("CA private key: %w", err)
		}
		a, err := certs.LoadAuthority(cert, key)
		if err != nil {
			return nil, cli.Usagef("%s, %s: %w", filepath.Join(i.dir, FileCA), FileCAKey, err)
		}
		i.made.Kept = append(i.made.Kept, FileCA, FileCAKey)
		i.made.CAEnds = a.Ends()
		return a, nil
	}
	a, err := newCA()
	if err != nil {
		return nil, err
	}
	i.made.CAEnds = a.Ends()
	cert, key, err := a.PEM()
	if err != nil {
		return nil, err
	}
	return a, errors.Join(i.write(FileCAKey, 0o600, key), i.write(FileCA, 0o644, cert))
}

// newCA returns a new CA.
func newCA() (*certs.Authority, error) {
	return certs.NewAuthority("Noria development CA", time.Now(), lifeCA)
}

// namesOf returns the names in the certificate of a node.
func (i *initial) namesOf(s seat) []string {
	uri := strings.NewReplacer("{label}", url.PathEscape(i.label), "{name}", url.PathEscape(s.name)).Replace(certs.DefaultNames)
	names := []string{uri, "localhost", "127.0.0.1", "::1"}
	if s.host != "" {
		names = append(names, s.host)
	}
	return append(names, i.hosts...)
}

// certify makes the certificate of a node.
func (i *initial) certify(a *certs.Authority, s seat) error {
	cert, key, err := i.issue(a, s.name, i.namesOf(s))
	if err != nil {
		return err
	}
	return errors.Join(i.write(s.name+".key", 0o600, key), i.write(s.name+".crt", 0o644, cert))
}

// issue returns a new certificate for the node, and its private key. The certificate is valid for the given names.
func (i *initial) issue(a *certs.Authority, node string, names []string) (cert, key []byte, err error) {
	now := time.Now()
	cert, key, err = a.Issue(now, time.Duration(i.days)*24*time.Hour, names...)
	if err != nil {
		return nil, nil, cli.Usagef("certificate of %s: %w", node, err)
	}
	i.made.Ends = now.Add(time.Duration(i.days) * 24 * time.Hour)
	if a.Ends().Before(i.made.Ends) {
		i.made.Ends = a.Ends()
	}
	i.made.Nodes = append(i.made.Nodes, node)
	return cert, key, nil
}
