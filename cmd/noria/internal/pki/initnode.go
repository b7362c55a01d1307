package pki

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// furnish makes the other files of the nodes: keys of gossip, tokens and configuration files.
func (i *initial) furnish(seats []seat) error {
	keys, err := i.gossipKeys()
	if err != nil {
		return err
	}
	for name, who := range map[string]string{FileAPITokens: "app", FileAdminTokens: "admin"} {
		if i.has(name) && !i.force {
			i.made.Kept = append(i.made.Kept, name)
			continue
		}
		if err := i.write(name, 0o600, fmt.Appendf(nil, "%s %s\n", who, rand.Text()+rand.Text())); err != nil {
			return err
		}
	}
	for _, s := range seats {
		if err := errors.Join(i.write(s.name+".gossip", 0o600, keys), i.write(s.name+".yaml", 0o644, i.config(s, seats))); err != nil {
			return err
		}
	}
	return nil
}

// gossipKeys returns the keyring of a node that exists already, or one with a new key.
func (i *initial) gossipKeys() ([]byte, error) {
	found, err := fs.Glob(i.folder.FS(), "*.gossip")
	if err != nil {
		return nil, err
	}
	if len(found) > 0 && !i.force {
		return i.folder.ReadFile(found[0])
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return gossip.FormatKeys([][]byte{key}), nil
}

// config returns the configuration file of the node s, which joins the other nodes in all.
func (i *initial) config(s seat, all []seat) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# Node %s of a secure cluster. Paths are relative to this file.\n", s.name)
	fmt.Fprintf(&b, "node:\n  name: %q\n\ncluster:\n  label: %q # must match the certificates\n", s.name, i.label)
	if join := s.seeds(all); len(join) > 0 {
		fmt.Fprintf(&b, "  join: [%s]\n", strings.Join(join, ", "))
	}
	s.writePorts(&b)
	fmt.Fprintf(&b, `
peer: # mTLS between nodes
  ca: ca.crt
  cert: %[1]q
  key: %[2]q

gossip: # encryption keys
  keyring: %[3]q

api: # callers authenticate with a token
  tls_cert: %[1]q
  tls_key: %[2]q
  token_file: api.tokens

admin:
  tls_cert: %[1]q
  tls_key: %[2]q
  token_file: admin.tokens
`, s.name+".crt", s.name+".key", s.name+".gossip")
	return b.Bytes()
}

// address returns the address of a port of s, in quotes. The argument host is used only if s is not on this machine.
func (s seat) address(host string, port int) string {
	if s.host == "" {
		host, port = "127.0.0.1", port+10*s.at
	}
	return strconv.Quote(net.JoinHostPort(host, strconv.Itoa(port)))
}

// seeds returns the gossip addresses of the nodes that s joins, in quotes.
func (s seat) seeds(all []seat) (join []string) {
	const port = 7946
	for _, o := range all {
		if o != s {
			join = append(join, o.address(o.host, port))
		}
	}
	if len(join) == 0 && s.at > 0 && s.host == "" {
		first := seat{}
		join = []string{first.address("", port)} // an earlier run has made the first node's files
	}
	return join
}

// writePorts writes the sections listen and advertise of s.
func (s seat) writePorts(b *bytes.Buffer) {
	host, advertise := s.host, ""
	if _, err := netip.ParseAddr(host); err != nil && host != "" {
		host, advertise = "0.0.0.0", host // gossip listens at an IP
	}
	b.WriteString("\nlisten:\n")
	for _, p := range settings.PortTable() {
		if p.Number > 0 {
			fmt.Fprintf(b, "  %s: %s\n", p.Name, s.address(host, p.Number))
		}
	}
	if advertise != "" {
		fmt.Fprintf(b, "\nadvertise:\n  peer: %q\n", advertise)
	}
}

// next records the commands that the user should type next.
func (i *initial) next(program string, seats []seat) {
	first := seats[0]
	file := func(name string) string { return filepath.Join(i.dir, name) }
	switch {
	case first.host != "":
		for _, s := range seats {
			i.made.Next = append(i.made.Next, fmt.Sprintf("%s serve --config %s   # on %s, with %s, %s.*, %s and %s in the same directory",
				program, file(s.name+".yaml"), s.host, FileCA, s.name, FileAPITokens, FileAdminTokens))
		}
		i.made.Next = append(i.made.Next, program+" status --secure "+i.dir)
	case first.name == "node-1":
		i.made.Next = []string{
			program + " fleet --nodes " + strconv.Itoa(len(seats)) + " --secure " + i.dir,
			program + ` check user:42 "5/m" --secure ` + i.dir,
			program + " keys list --secure " + i.dir,
		}
	default:
		for _, s := range seats {
			i.made.Next = append(i.made.Next, program+" serve --config "+file(s.name+".yaml"))
		}
	}
}
