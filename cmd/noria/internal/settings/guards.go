package settings

import (
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/transport/secret"
)

// guards are the settings that protect a node's ports. They name files instead of secrets, because other users can
// read the command line.
type guards struct {
	insecure   bool
	SecretFile string // "" for none
	SecretMode string // "" means secret.Require
	Peer       meshFiles
	Keyring    string // gossip keyring file, or ""
	API        portFiles
	Admin      portFiles
	NeedsAdmin bool // raw keys and changes need an admin token, even without a token file

	BudgetResets bool // API clients may reset the buckets of usd limits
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

func addGuards(in func(name string) cli.Section, g *guards) {
	in("node").Toggle("insecure", "insecure", "allow non-loopback listeners without tokens, client certificates or a cluster secret", &g.insecure)

	cluster := in("cluster")
	cluster.Path("secret-file", "secret_file",
		"`FILE` with the cluster secret, at least 32 random characters, which encrypts gossip and enables mutual TLS between nodes; with one per line, the first is used and all are accepted; read only at startup",
		&g.SecretFile)
	cluster.Add("secret-mode", "secret_mode",
		"rollout `STEP` for adding --secret-file to a running cluster: accept (sends plaintext), use (encrypts, but accepts plaintext), then require (default: require)",
		cli.Of(&g.SecretMode, "word", "", cli.Choice(secret.Accept, secret.Use, secret.Require)))

	peer := in("peer")
	peer.Path("peer-ca", "ca",
		"PEM CA `FILE` for verifying node certificates; enables mutual TLS (mTLS) between nodes, using TLS 1.3", &g.Peer.CA)
	peer.Path("peer-cert", "cert",
		"PEM certificate `FILE` that this node presents to peers; certificate, key and CA are reloaded on change", &g.Peer.Cert)
	peer.Path("peer-key", "key", "PEM private key `FILE` for --peer-cert", &g.Peer.Key)
	peer.Add("peer-names", "names",
		"URI or DNS `NAME` accepted in peer certificates, where {label} is --label, {name} is --name and * matches any segment; comma-separated or repeated, and one must match",
		cli.ListOf(&g.Peer.Names, certs.DefaultNames, "names", certs.CheckName))
	in("gossip").Path("gossip-keyring", "keyring",
		"`FILE` of gossip encryption keys (16, 24 or 32 bytes, base64, one per line); the first encrypts and all decrypt; \"noria keys\" updates it",
		&g.Keyring)

	api := in("api")
	api.Path("api-tls-cert", "tls_cert", "PEM certificate `FILE` that enables TLS on --api and --grpc; reloaded on change", &g.API.Cert)
	api.Path("api-tls-key", "tls_key", "PEM private key `FILE` for --api-tls-cert", &g.API.Key)
	api.Path("api-client-ca", "client_ca",
		"PEM CA `FILE` for verifying client certificates (mTLS); --api and --grpc callers must then present a certificate, or a token if --api-token-file is set",
		&g.API.ClientCA)
	api.Path("api-token-file", "token_file",
		"token `FILE` for authenticating --api and --grpc callers, one \"NAME TOKEN\" per line; reloaded on change", &g.API.Tokens)
	api.Toggle("api-budget-resets", "budget_resets",
		"let API clients reset the spend of usd limits without an admin token; each reset is recorded in the change history",
		&g.BudgetResets)
	admin := in("admin")
	admin.Path("admin-tls-cert", "tls_cert", "PEM certificate `FILE` that enables TLS on --admin; reloaded on change", &g.Admin.Cert)
	admin.Path("admin-tls-key", "tls_key", "PEM private key `FILE` for --admin-tls-cert", &g.Admin.Key)
	admin.Path("admin-token-file", "token_file",
		"admin token `FILE`, one \"NAME TOKEN [read-only]\" per line; if --admin is reachable from other machines, every endpoint except /healthz and /readyz requires a token",
		&g.Admin.Tokens)
	admin.Toggle("admin-needs-token", "needs_token",
		"require an admin token on --admin to view raw keys or make changes; without this flag or --admin-token-file, any local user can do both",
		&g.NeedsAdmin)
}

// check rejects incomplete and conflicting credentials.
func (g guards) check() error {
	errs := []error{
		BothOrNeither("--peer-cert", g.Peer.Cert, "--peer-key", g.Peer.Key),
		BothOrNeither("--peer-ca", g.Peer.CA, "--peer-cert", g.Peer.Cert),
		BothOrNeither("--api-tls-cert", g.API.Cert, "--api-tls-key", g.API.Key),
		BothOrNeither("--admin-tls-cert", g.Admin.Cert, "--admin-tls-key", g.Admin.Key),
	}
	if g.API.ClientCA != "" && g.API.Cert == "" {
		errs = append(errs, cli.Usagef("--api-client-ca requires --api-tls-cert and --api-tls-key: client certificates work only over TLS"))
	}
	if g.SecretMode != "" && g.SecretFile == "" {
		errs = append(errs, cli.Usagef("--secret-mode requires --secret-file"))
	}
	if g.SecretFile != "" && g.Peer.CA != "" && g.Keyring != "" {
		errs = append(errs, cli.Usagef("--secret-file has no effect with both --peer-ca and --gossip-keyring: remove one of the three"))
	}
	return errors.Join(errs...)
}

// RollsOutSecret reports whether the node has a secret, but still accepts plaintext.
func (g guards) RollsOutSecret() bool {
	return g.SecretMode == secret.Accept || g.SecretMode == secret.Use
}

// BothOrNeither returns an error if only one of two flags is set.
func BothOrNeither(a, fileA, b, fileB string) error {
	switch {
	case fileA != "" && fileB == "":
		return cli.Usagef("%s requires %s", a, b)
	case fileA == "" && fileB != "":
		return cli.Usagef("%s requires %s", b, a)
	}
	return nil
}

// A GuardKind selects a port's credentials. A port with the zero value fails to open.
type GuardKind int

// The guard kinds.
const (
	GuardPublic GuardKind = iota + 1 // for the gateway, which serves all clients
	GuardAPI
	GuardAdmin
	guardPeer
	guardGossip
)

// missingFlags returns the flags that an exposed port still needs, or "".
func (g guards) missingFlags(kind GuardKind) string {
	switch {
	case kind == GuardAPI && g.API.Tokens == "" && g.API.ClientCA == "":
		return "set --api-token-file, or set --api-client-ca with --api-tls-cert and --api-tls-key; TLS alone authenticates no caller"
	case kind == GuardAdmin && g.Admin.Tokens == "":
		return "set --admin-token-file; add --admin-tls-cert and --admin-tls-key to encrypt the token in transit"
	case kind == guardPeer && g.Peer.CA == "" && g.SecretFile == "":
		return "set --secret-file, or set --peer-ca, --peer-cert and --peer-key, so that only this cluster's nodes can connect"
	case kind == guardGossip && g.Keyring == "" && g.SecretFile == "":
		return "set --secret-file, or set --gossip-keyring, so that only nodes with the key can join or read gossip"
	}
	return ""
}

// checkExposed rejects unauthenticated ports among the non-loopback addresses in open.
func (g guards) checkExposed(open Ports) error {
	var lines []string
	for id, one := range PortTable() {
		if missing := g.missingFlags(one.Guard); open[id] != "" && missing != "" {
			lines = append(lines, fmt.Sprintf("  --%s is %s: %s", one.Name, open[id], missing))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return cli.Usagef("unprotected ports would be reachable from other machines:\n%s\n"+
		"Generate a secret with \"openssl rand -hex 32\" and the other files with \"noria config init --tls\", listen on 127.0.0.1, or pass --insecure to start anyway",
		strings.Join(lines, "\n"))
}

// checkExposedNodePorts is checkExposed for noria ratelimit, whose client ports are open like those of
// Envoy's service. It names variables, because that command usually gets no flags.
func (g guards) checkExposedNodePorts(open Ports) error {
	var unprotected []string
	for _, id := range []PortID{PortGossip, PortPeer} {
		if one := PortTable()[id]; open[id] != "" && g.missingFlags(one.Guard) != "" {
			unprotected = append(unprotected, one.Name+" port "+open[id])
		}
	}
	if len(unprotected) == 0 {
		return nil
	}
	return cli.Usagef("other machines could join this cluster and reset limits through the unprotected %s: "+
		"set NORIA_CLUSTER_SECRET_FILE to a file with the output of \"openssl rand -hex 32\"\n"+
		"If the cluster is already running, that would split it: set NORIA_NODE_INSECURE=true first, "+
		"then add the secret in three rollouts, with NORIA_CLUSTER_SECRET_MODE set to accept, use and require",
		strings.Join(unprotected, " and "))
}
