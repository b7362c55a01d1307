package pki

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/port/certs"
)

// NewConfigRenew returns the config renew command.
func NewConfigRenew(p *cli.Process) *cobra.Command {
	i := generator{tls: true, renew: true}
	cmd := &cobra.Command{
		Use:   "renew [NAME...]",
		Short: "Renew certificates created by config init --tls",
		Long: `Issues new certificates and private keys for the named nodes, or all nodes in the directory, signed by the directory's
CA. Names stay the same. Nodes that use the directory hot reload them within seconds. Copy the .crt and .key files to
any other nodes.

With --ca, creates a new CA and adds it to ca.crt, so that both CAs are trusted. Once all nodes have this ca.crt, rerun
the command without --ca, and later remove the old CA from the file.`,
		Example: `  noria config renew
  noria config renew --dir secure --days 90 node-1 node-2
  noria config renew --ca`,
		RunE: func(_ *cobra.Command, args []string) error { return i.run(p, args) },
	}
	s := cli.Section{Flags: cmd.Flags(), Name: "renew"}
	s.Add("dir", "dir", "`DIR` created by config init --tls", cli.Of(&i.dir, "folder", "secure", cli.Text))
	s.Add("days", "days", "certificate lifetime in `DAYS`", cli.Of(&i.days, "number", "365", cli.IntRange(1, 3650)))
	s.Toggle("ca", "ca", "create a new CA without renewing node certificates", &i.newCA)
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &i.out)
	cmd.Flags().SortFlags = false
	return cmd
}

// renewAll renews the CA, the named nodes, or by default all nodes.
func (i *generator) renewAll(program string, names []string) error {
	if i.newCA && len(names) > 0 {
		return cli.Usagef("--ca creates only a CA: omit the node names")
	}
	cas, err := i.readText(FileCA)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cli.Usagef("%s has no %s: use a directory created by \"noria config init --tls\"", i.dir, FileCA)
	case err != nil:
		return cli.Usagef("the CA: %w", err)
	}
	if i.newCA {
		return i.renewCA(program, cas)
	}
	authority, err := i.authority()
	if err != nil {
		return err
	}
	if now := time.Now(); !now.Before(authority.Ends()) {
		return cli.Usagef("the CA in %s expired on %s: create a new one with \"%s config renew --ca --dir %s\"",
			filepath.Join(i.dir, FileCA), authority.Ends().UTC().Format(time.DateOnly), program, i.dir)
	}
	if len(names) == 0 {
		if names, err = i.nodesWithCerts(); err != nil {
			return err
		}
	}
	if err := i.reissueAll(authority, cas, names); err != nil {
		return err
	}
	i.report.Next = []string{program + " status --secure " + i.dir}
	return nil
}

func (i *generator) nodesWithCerts() (names []string, err error) {
	found, err := fs.Glob(i.root.FS(), "*.crt")
	if err != nil {
		return nil, err
	}
	for _, f := range found {
		if f != FileCA {
			names = append(names, strings.TrimSuffix(f, ".crt"))
		}
	}
	if len(names) == 0 {
		return nil, cli.Usagef("%s has no node certificates", i.dir)
	}
	return names, nil
}

// reissueAll stages all certificates and keys before replacing any.
func (i *generator) reissueAll(authority *certs.Authority, cas []byte, names []string) error {
	var all []*stagedFile
	defer func() {
		for _, d := range all {
			d.discard()
		}
	}()
	for _, name := range names {
		name, _, _ := strings.Cut(name, "=") // config init --renew accepts NAME=HOST too
		made, err := i.reissue(authority, cas, name)
		all = append(all, made...)
		if err != nil {
			return err
		}
	}
	return publish(all...)
}

func (i *generator) reissue(a *certs.Authority, cas []byte, name string) ([]*stagedFile, error) {
	cert := name + ".crt"
	if cert == FileCA {
		return nil, cli.Usagef("%s is the CA: renew it with --ca", filepath.Join(i.dir, cert))
	}
	old, err := i.readText(cert)
	if errors.Is(err, fs.ErrNotExist) || !filepath.IsLocal(cert) {
		return nil, cli.Usagef("there is no %s to renew", filepath.Join(i.dir, cert))
	}
	if err != nil {
		return nil, cli.Usagef("%w", err)
	}
	if err := certs.SignedBy(old, cas); err != nil {
		return nil, cli.Usagef("%s was not signed by the CA in %s: name the nodes to renew, or remove it from the directory: %w",
			filepath.Join(i.dir, cert), FileCA, err)
	}
	names, err := certs.NamesOf(old)
	if err != nil {
		return nil, cli.Usagef("%s: %w", filepath.Join(i.dir, cert), err)
	}
	b, key, err := i.issue(a, name, names)
	if err != nil {
		return nil, err
	}
	first, err := i.stage(name+".key", 0o600, key)
	if err != nil {
		return nil, err
	}
	second, err := i.stage(cert, 0o644, b)
	if err != nil {
		return []*stagedFile{first}, err
	}
	return []*stagedFile{first, second}, nil
}

// renewCA adds a new CA to the unexpired ones.
func (i *generator) renewCA(program string, old []byte) error {
	good, err := certs.Unexpired(old, time.Now())
	if err != nil {
		return cli.Usagef("%s: %w", filepath.Join(i.dir, FileCA), err)
	}
	a, err := newCA()
	if err != nil {
		return err
	}
	cert, key, err := a.PEM()
	if err != nil {
		return err
	}
	i.report.CAExpires = a.Ends()
	first, err := i.stage(FileCA, 0o644, append(cert, good...))
	if err != nil {
		return err
	}
	defer first.discard()
	second, err := i.stage(FileCAKey, 0o600, key)
	if err != nil {
		return err
	}
	defer second.discard()
	if err := publish(first, second); err != nil { // until the new CA is trusted, the old key must stay
		return err
	}
	i.report.Next = []string{program + " config renew --dir " + i.dir + "   # once all nodes have the new " + FileCA}
	return nil
}

// A stagedFile is a complete file that has not replaced the old one yet.
type stagedFile struct {
	i               *generator
	name, temporary string // temporary is "" once it is published or discarded
}

// stage writes a temporary replacement for name. It keeps the existing owner and group read
// permission, for nodes that run as another user.
func (i *generator) stage(name string, mode fs.FileMode, b []byte) (*stagedFile, error) {
	d := &stagedFile{i: i, name: name, temporary: "." + name + "." + rand.Text()[:8]}
	f, err := i.root.OpenFile(d.temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err == nil {
		_, err = f.Write(b)
		if old, missing := i.root.Stat(name); missing == nil {
			mode |= old.Mode().Perm() & 0o040
			err = errors.Join(err, keepOwner(f, old, mode), f.Sync())
		}
		err = errors.Join(err, f.Chmod(mode), f.Close())
	}
	if err != nil {
		d.discard()
		return nil, d.failed(err)
	}
	return d, nil
}

// publish publishes all in order, stopping at the first error.
func publish(all ...*stagedFile) error {
	for _, d := range all {
		if err := d.publish(); err != nil {
			return err
		}
	}
	return nil
}

// publish atomically replaces the old file.
func (d *stagedFile) publish() error {
	if err := d.i.root.Rename(d.temporary, d.name); err != nil {
		return d.failed(err)
	}
	d.temporary = ""
	d.i.report.Files = append(d.i.report.Files, d.name)
	return nil
}

// discard removes an unpublished file.
func (d *stagedFile) discard() {
	if d.temporary != "" {
		_ = d.i.root.Remove(d.temporary) // the file may not exist
		d.temporary = ""
	}
}

func (d *stagedFile) failed(err error) error {
	return &cli.Exit{Status: cli.StatusFailed, Err: fmt.Errorf("write %s: %w", filepath.Join(d.i.dir, d.name), err)}
}
