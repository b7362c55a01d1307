package settings

import (
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/certs"
)

// guards are the settings that protect a node's ports. They name files instead of secrets, because other users can
// read the command line.
type guards struct {
	insecure   bool
	Peer       meshFiles
	Keyring    string // file of the keys of gossip, "" for none
	OpenKeys   bool   // allow anybody who reaches the peer port to change these keys if peer.ca is not set
	API        portFiles
	Admin      portFiles
	NeedsAdmin bool // the admin port requires an admin's token for raw keys and changes, even if no token file is set
}

// meshFiles are the files for TLS between nodes.
type meshFiles struct {
	CA, Cert, Key string
	Names         []string
}

// portFiles are the files for TLS and authentication on a port.
type portFiles struct {
	Cert, Key, ClientCA, Tokens string
}

// addGuards defines the flags of g. Its first argument returns the section with a given name.
func addGuards(in func(name string) cli.Section, g *guards) {
	in("node").Toggle("insecure", "insecure", "let other machines reach ports that have neither TLS nor tokens nor encrypted gossip", &g.insecure)

	peer := in("peer")
	peer.Path("peer-ca", "ca", "`FILE` with the certificates of the CAs that sign nodes' certificates, PEM; nodes then speak TLS 1.3 to each other, and both sides show a certificate", &g.Peer.CA)
	peer.Path("peer-cert", "cert", "`FILE` with the certificate that this node shows to others, PEM; all files are read again when they change", &g.Peer.Cert)
	peer.Path("peer-key", "key", "`FILE` with the private key of --peer-cert, PEM", &g.Peer.Key)
	peer.Add("peer-names", "names", "`NAME`s, of which a node's certificate must have one: a URI or a DNS name, with {label} for --label, {name} for --name and * for any part; several with commas or repeated",
		cli.ListOf(&g.Peer.Names, certs.DefaultNames, "names", certs.CheckName))
	in("gossip").Path("gossip-keyring", "keyring", "`FILE` with the keys that encrypt gossip, one a line, in base64, of 16, 24 or 32 bytes; the first is used, all are understood; \"noria keys\" changes it", &g.Keyring)
	in("gossip").Toggle("gossip-keyring-open", "keyring_open", "let everybody who reaches --peer change the keys of --gossip-keyring if there is no --peer-ca; without this other nodes must prove that they have one, which older versions cannot", &g.OpenKeys)

	api := in("api")
	api.Path("api-tls-cert", "tls_cert", "`FILE` with the certificates of --api and --grpc, PEM, which speak TLS then; read again when it changes", &g.API.Cert)
	api.Path("api-tls-key", "tls_key", "`FILE` with the private key of --api-tls-cert, PEM", &g.API.Key)
	api.Path("api-client-ca", "client_ca", "`FILE` with the certificates of the CAs that sign clients' certificates, PEM; callers of --api and --grpc then must show a certificate, or a token if --api-token-file is set", &g.API.ClientCA)
	api.Path("api-token-file", "token_file", "`FILE` of tokens, of which callers of --api and --grpc show one: lines of a name and a token; read again when it changes", &g.API.Tokens)
	admin := in("admin")
	admin.Path("admin-tls-cert", "tls_cert", "`FILE` with the certificates of --admin, PEM, which speaks TLS then; read again when it changes", &g.Admin.Cert)
	admin.Path("admin-tls-key", "tls_key", "`FILE` with the private key of --admin-tls-cert, PEM", &g.Admin.Key)
	admin.Path("admin-token-file", "token_file", "`FILE` of admins' tokens, lines of a name, a token and optionally read-only; if other machines can reach --admin, all pages except /healthz and /readyz require one", &g.Admin.Tokens)
	admin.Toggle("admin-needs-token", "needs_token", "require an admin's token at --admin for raw keys and for all changes; without this and --admin-token-file, everybody on this machine may see and change them", &g.NeedsAdmin)
}

// check returns an error if g lacks a file that a node with the ports p needs.
func (g guards) check(p Ports) error {
	wrong := []error{
		Both("--peer-cert", g.Peer.Cert, "--peer-key", g.Peer.Key),
		Both("--peer-ca", g.Peer.CA, "--peer-cert", g.Peer.Cert),
		Both("--api-tls-cert", g.API.Cert, "--api-tls-key", g.API.Key),
		Both("--admin-tls-cert", g.Admin.Cert, "--admin-tls-key", g.Admin.Key),
	}
	if g.API.ClientCA != "" && g.API.Cert == "" {
		wrong = append(wrong, cli.Usagef("--api-client-ca wants --api-tls-cert and --api-tls-key: callers show a certificate by TLS alone"))
	}
	if err := errors.Join(wrong...); err != nil || g.insecure {
		return err
	}
	return g.exposed(p.Beyond())
}

// Both returns an error if only one of two flags is set.
func Both(a, fileA, b, fileB string) error {
	switch {
	case fileA != "" && fileB == "":
		return cli.Usagef("%s wants %s too", a, b)
	case fileA == "" && fileB != "":
		return cli.Usagef("%s wants %s too", b, a)
	}
	return nil
}

// A LockKind names the certificates and tokens that protect a port. A port with the zero value does not open.
type LockKind int

// The kinds of locks.
const (
	LockPublic LockKind = iota + 1 // for the gateway, which serves all clients
	LockAPI
	LockAdmin
	lockPeer
	lockGossip
)

// lacks returns the flags that a port with the given lock still needs if other machines can reach it, or "" if it needs none.
func (g guards) lacks(kind LockKind) string {
	switch {
	case kind == LockAPI && g.API.Cert == "" && g.API.Tokens == "":
		return "want --api-tls-cert and --api-tls-key, or --api-token-file, or both"
	case kind == LockAdmin && g.Admin.Tokens == "":
		return "want --admin-token-file; --admin-tls-cert and --admin-tls-key keep the token from listeners"
	case kind == lockPeer && g.Peer.CA == "":
		return "want --peer-ca, --peer-cert and --peer-key, so that only this fleet's nodes speak to it"
	case kind == lockGossip && g.Keyring == "":
		return "want --gossip-keyring, so that only nodes with the key can join or listen"
	}
	return ""
}

// exposed returns an error if other machines could use ports of a node without authentication. The argument open has the addresses
// that they can reach.
func (g guards) exposed(open Ports) error {
	var lines []string
	for id, one := range PortTable() {
		if missing := g.lacks(one.Lock); open[id] != "" && missing != "" {
			lines = append(lines, fmt.Sprintf("  --%s is %s: %s", one.Name, open[id], missing))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return cli.Usagef("other machines could reach this node unasked:\n%s\n"+
		"\"noria config init --tls\" makes all of these files; addresses of 127.0.0.1 need none; --insecure starts it as it is", strings.Join(lines, "\n"))
}
