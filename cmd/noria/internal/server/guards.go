package server

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/secret"
)

// guards holds the credentials that protect a node's ports. Nil fields disable their check.
type guards struct {
	secret             *secret.Keys
	mesh               *certs.Mesh
	keys               *keyFile
	API, Admin, public listener.Guard
}

// of returns a deny-all guard for peer and gossip ports.
func (k *guards) of(kind settings.GuardKind) *listener.Guard {
	switch kind {
	case settings.GuardAPI:
		return &k.API
	case settings.GuardAdmin:
		return &k.Admin
	case settings.GuardPublic:
		return &k.public
	default:
		return &listener.Guard{}
	}
}

// LoadGuards reads the credential files and joins all errors.
func LoadGuards(s settings.Settings, log *slog.Logger) (*guards, error) {
	g, k := s.Guards, &guards{}
	var errs []error
	try := func(err error, flags string) {
		if err != nil {
			errs = append(errs, cli.Usagef("%s: %w", flags, err))
		}
	}
	var err error
	if g.SecretFile != "" {
		k.secret, err = readSecretFile(g.SecretFile, g.SecretMode)
		try(err, "--secret-file")
	}
	if g.Peer.CA != "" {
		k.mesh, err = certs.NewMesh(certs.MeshConfig{
			CAFile: g.Peer.CA, CertFile: g.Peer.Cert, KeyFile: g.Peer.Key, Names: g.Peer.Names, Label: s.Label, Self: s.Name, Logger: log,
		})
		try(err, "--peer-ca, --peer-cert, --peer-key")
	}
	if g.Keyring != "" {
		k.keys, err = OpenKeyFile(g.Keyring, log)
		try(err, "--gossip-keyring")
	}
	if g.API.Cert != "" {
		k.API.Pair, err = certs.New(certs.Config{CertFile: g.API.Cert, KeyFile: g.API.Key, Logger: log})
		try(err, "--api-tls-cert, --api-tls-key")
	}
	if g.API.ClientCA != "" {
		k.API.Clients, err = certs.NewRoots(g.API.ClientCA, log)
		try(err, "--api-client-ca")
	}
	if g.API.Tokens != "" {
		k.API.Tokens, err = bearer.New(g.API.Tokens, log)
		try(err, "--api-token-file")
	}
	if g.Admin.Cert != "" {
		k.Admin.Pair, err = certs.New(certs.Config{CertFile: g.Admin.Cert, KeyFile: g.Admin.Key, Logger: log})
		try(err, "--admin-tls-cert, --admin-tls-key")
	}
	if g.Admin.Tokens != "" {
		k.Admin.Admins, err = bearer.New(g.Admin.Tokens, log)
		try(err, "--admin-token-file")
	}
	k.Admin.OpenToViewers = settings.IsLoopback(s.Listen[settings.PortAdmin]) || g.Admin.Tokens == ""
	k.Admin.NeedsAdmin = g.NeedsAdmin || g.Admin.Tokens != ""
	k.Admin.GuardsCallers, k.Admin.Browsers = g.API.Tokens != "" || g.API.ClientCA != "", true
	k.Admin.Grants = []listener.Access{
		listener.Anyone, listener.Viewer, listener.Tester, listener.Operator, listener.Admin, listener.AdminOrReadOnly,
		listener.Reader, listener.Writer,
	}
	k.API.Grants, k.API.Admins = []listener.Access{listener.Anyone, listener.Caller}, k.Admin.Admins
	k.public.Grants = []listener.Access{listener.Anyone}
	return k, errors.Join(errs...)
}

// run rereads the files when they change, until ctx ends.
func (k *guards) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if k.mesh != nil {
		g.Go(func() error { return k.mesh.Run(ctx) })
	}
	if k.keys != nil {
		g.Go(func() error { return k.keys.run(ctx) })
	}
	for _, p := range []*certs.Pair{k.API.Pair, k.Admin.Pair, k.public.Pair} {
		if p != nil {
			g.Go(func() error { return p.Run(ctx) })
		}
	}
	if k.API.Clients != nil {
		g.Go(func() error { return k.API.Clients.Run(ctx) })
	}
	for _, t := range []*bearer.Tokens{k.API.Tokens, k.Admin.Admins} {
		if t != nil {
			g.Go(func() error { return t.Run(ctx) })
		}
	}
	return g.Wait()
}

// withPeerTLS adds mutual TLS to c, if configured.
func (k *guards) withPeerTLS(c peer.Config) peer.Config {
	if k.mesh == nil {
		return c
	}
	c.ServerCredentials, c.ClientCredentials = k.mesh.Credentials(credentials.NewTLS(k.mesh.Server())), credentials.NewTLS(k.mesh.Client())
	c.Identify = func(auth credentials.AuthInfo, id ring.Member) error {
		info, ok := auth.(credentials.TLSInfo)
		if !ok {
			return errors.New("the connection does not use TLS")
		}
		return k.mesh.Is(info.State, string(id))
	}
	return c
}

// keyring returns the gossip keyring, or nil.
func (k *guards) keyring() *gossip.Keyring {
	if k.keys == nil {
		return nil
	}
	return k.keys.Ring
}
