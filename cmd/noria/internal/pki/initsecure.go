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
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/textfile"
	"github.com/noriahq/noria/ring"
)

func (i *generator) writeSecureCluster(program string, names []string) error {
	if len(names) == 0 {
		for n := range i.nodes {
			names = append(names, "node-"+strconv.Itoa(n+1))
		}
	}
	nodes, err := i.parseNodes(names)
	if err != nil {
		return err
	}
	if err := i.checkNoOverwrite(nodes); err != nil {
		return err
	}
	if err := i.dryRun(nodes); err != nil {
		return err
	}
	authority, err := i.authority()
	if err != nil {
		return err
	}
	for _, s := range nodes {
		if err := i.writeCertificate(authority, s); err != nil {
			return err
		}
	}
	if err := i.writeNodeFiles(nodes); err != nil {
		return err
	}
	i.suggestNextSteps(program, nodes)
	return nil
}

// dryRun generates everything in memory first, so that nothing unusable is written.
func (i *generator) dryRun(nodes []nodeSpec) error {
	if !isPrintable(i.label) {
		return cli.Usagef("--label is %q: must not contain line breaks or other unprintable characters", i.label)
	}
	a, err := newCA()
	if err != nil {
		return err
	}
	for _, s := range nodes {
		if _, _, err := a.Issue(time.Now(), time.Hour, i.subjectAltNames(s)...); err != nil {
			return cli.Usagef("certificate of %s: %w", s.name, err)
		}
		if _, err := server.CheckFile(s.name+".yaml", i.config(s, nodes), nil); err != nil {
			return cli.Usagef("node %q would have an invalid configuration file: %w", s.name, err)
		}
	}
	return nil
}

func isPrintable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

func (i *generator) parseNodes(names []string) ([]nodeSpec, error) {
	before, err := fs.Glob(i.root.FS(), "*.yaml")
	if err != nil {
		return nil, err
	}
	var all []nodeSpec
	seen := map[string]bool{}
	for at, text := range names {
		name, host, named := strings.Cut(text, "=")
		s := nodeSpec{name: name, host: host, index: at}
		if !isPrintable(text) {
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
		if number, err := strconv.Atoi(name[strings.LastIndexByte(name, '-')+1:]); err == nil &&
			strings.Contains(name, "-") && number > 0 && number <= 1000 {
			s.index = number - 1
		} else if !i.force {
			s.index += len(before)
		}
		all = append(all, s)
	}
	return all, nil
}

func (i *generator) checkNoOverwrite(nodes []nodeSpec) error {
	if i.force {
		return nil
	}
	var there []string
	for _, s := range nodes {
		for _, end := range []string{".crt", ".key", ".gossip", ".yaml"} {
			if i.exists(s.name + end) {
				there = append(there, s.name+end)
				break
			}
		}
	}
	if len(there) > 0 {
		return cli.Usagef("%s already contains %s: add nodes under new names, renew certificates with --renew, or overwrite everything with --force",
			i.dir, strings.Join(there, ", "))
	}
	return nil
}

func (i *generator) exists(name string) bool {
	_, err := i.root.Lstat(name)
	return err == nil
}

// write creates or replaces a file atomically.
func (i *generator) write(name string, mode fs.FileMode, b []byte) error {
	d, err := i.stage(name, mode, b)
	if err != nil {
		return err
	}
	defer d.discard()
	return d.publish()
}

// readText returns a file of the directory as UTF-8.
func (i *generator) readText(name string) ([]byte, error) {
	b, err := i.root.ReadFile(name)
	return textfile.UTF8(b), err
}

// authority returns the existing CA, or a new one.
func (i *generator) authority() (*certs.Authority, error) {
	if i.exists(FileCA) && !i.force || i.renew {
		cert, err := i.readText(FileCA)
		if err != nil {
			return nil, cli.Usagef("the CA: %w", err)
		}
		key, err := i.readText(FileCAKey)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, cli.Usagef("%s has no %s, the CA private key required for signing: "+
				"copy it from where the directory was created, or create a new CA with \"noria config renew --ca --dir %[1]s\"",
				i.dir, FileCAKey)
		}
		if err != nil {
			return nil, cli.Usagef("CA private key: %w", err)
		}
		a, err := certs.LoadAuthority(cert, key)
		if err != nil {
			return nil, cli.Usagef("%s, %s: %w", filepath.Join(i.dir, FileCA), FileCAKey, err)
		}
		i.report.Kept = append(i.report.Kept, FileCA, FileCAKey)
		i.report.CAExpires = a.Ends()
		return a, nil
	}
	a, err := newCA()
	if err != nil {
		return nil, err
	}
	i.report.CAExpires = a.Ends()
	cert, key, err := a.PEM()
	if err != nil {
		return nil, err
	}
	return a, errors.Join(i.write(FileCAKey, 0o600, key), i.write(FileCA, 0o644, cert))
}

func newCA() (*certs.Authority, error) {
	return certs.NewAuthority("Noria development CA", time.Now(), caLifetime)
}

func (i *generator) subjectAltNames(s nodeSpec) []string {
	uri := strings.NewReplacer("{label}", url.PathEscape(i.label), "{name}", url.PathEscape(s.name)).Replace(certs.DefaultNames)
	names := []string{uri, "localhost", "127.0.0.1", "::1"}
	if s.host != "" {
		names = append(names, s.host)
	}
	return append(names, i.hosts...)
}

func (i *generator) writeCertificate(a *certs.Authority, s nodeSpec) error {
	cert, key, err := i.issue(a, s.name, i.subjectAltNames(s))
	if err != nil {
		return err
	}
	return errors.Join(i.write(s.name+".key", 0o600, key), i.write(s.name+".crt", 0o644, cert))
}

func (i *generator) issue(a *certs.Authority, node string, names []string) (cert, key []byte, err error) {
	now := time.Now()
	cert, key, err = a.Issue(now, time.Duration(i.days)*24*time.Hour, names...)
	if err != nil {
		return nil, nil, cli.Usagef("certificate of %s: %w", node, err)
	}
	i.report.Expires = now.Add(time.Duration(i.days) * 24 * time.Hour)
	if a.Ends().Before(i.report.Expires) {
		i.report.Expires = a.Ends()
	}
	i.report.Nodes = append(i.report.Nodes, node)
	return cert, key, nil
}
