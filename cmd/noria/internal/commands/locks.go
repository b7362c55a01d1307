package commands

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/peer"
)

// locks has the contents of the files that protect a node's ports. A nil field protects nothing.
type locks struct {
	mesh               *certs.Mesh
	keys               *keyFile
	api, admin, public Lock
}

// of returns the lock of the given kind. For ports of other nodes, it returns one that grants nothing.
func (k *locks) of(kind lockKind) *Lock {
	switch kind {
	case lockAPI:
		return &k.api
	case lockAdmin:
		return &k.admin
	case lockPublic:
		return &k.public
	default:
		return &Lock{}
	}
}

// openLocks reads the files of s's guards. The error joins everything that is wrong with them.
func openLocks(s settings, log *slog.Logger) (*locks, error) {
	g, k := s.guards, &locks{}
	var wrong []error
	try := func(err error, flags string) {
		if err != nil {
			wrong = append(wrong, cli.Usagef("%s: %w", flags, err))
		}
	}
	var err error
	if g.peer.ca != "" {
		k.mesh, err = certs.NewMesh(certs.MeshConfig{
			CAFile: g.peer.ca, CertFile: g.peer.cert, KeyFile: g.peer.key, Names: g.peer.names, Label: s.label, Self: s.name, Logger: log,
		})
		try(err, "--peer-ca, --peer-cert, --peer-key")
	}
	if g.keyring != "" {
		k.keys, err = openKeyFile(g.keyring, log)
		try(err, "--gossip-keyring")
	}
	if g.api.cert != "" {
		k.api.Pair, err = certs.New(certs.Config{CertFile: g.api.cert, KeyFile: g.api.key, Logger: log})
		try(err, "--api-tls-cert, --api-tls-key")
	}
	if g.api.clientCA != "" {
		k.api.Clients, err = certs.NewRoots(g.api.clientCA, log)
		try(err, "--api-client-ca")
	}
	if g.api.tokens != "" {
		k.api.Tokens, err = bearer.New(g.api.tokens, log)
		try(err, "--api-token-file")
	}
	if g.admin.cert != "" {
		k.admin.Pair, err = certs.New(certs.Config{CertFile: g.admin.cert, KeyFile: g.admin.key, Logger: log})
		try(err, "--admin-tls-cert, --admin-tls-key")
	}
	if g.admin.tokens != "" {
		k.admin.Admins, err = bearer.New(g.admin.tokens, log)
		try(err, "--admin-token-file")
	}
	k.admin.OpenToViewers = isLoopback(s.listen[portAdmin]) || g.admin.tokens == ""
	k.admin.NeedsAdmin = g.needsAdmin || g.admin.tokens != ""
	k.admin.Grants, k.admin.Browsers = []Access{Anyone, Viewer, Operator, Admin}, true
	k.api.Grants, k.api.Admins = []Access{Anyone, Caller}, k.admin.Admins
	k.public.Grants = []Access{Anyone}
	return k, errors.Join(wrong...)
}

// run rereads the files when they change, until ctx ends.
func (k *locks) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if k.mesh != nil {
		g.Go(func() error { return k.mesh.Run(ctx) })
	}
	if k.keys != nil {
		g.Go(func() error { return k.keys.run(ctx) })
	}
	for _, p := range []*certs.Pair{k.api.Pair, k.admin.Pair, k.public.Pair} {
		if p != nil {
			g.Go(func() error { return p.Run(ctx) })
		}
	}
	if k.api.Clients != nil {
		g.Go(func() error { return k.api.Clients.Run(ctx) })
	}
	for _, t := range []*bearer.Tokens{k.api.Tokens, k.admin.Admins} {
		if t != nil {
			g.Go(func() error { return t.Run(ctx) })
		}
	}
	return g.Wait()
}

// peers adds TLS between nodes to c, if the guards require it.
func (k *locks) peers(c peer.Config) peer.Config {
	if k.mesh == nil {
		return c
	}
	c.ServerCredentials, c.ClientCredentials = k.mesh.Credentials(credentials.NewTLS(k.mesh.Server())), credentials.NewTLS(k.mesh.Client())
	c.Identify = func(auth credentials.AuthInfo, id ring.Member) error {
		info, ok := auth.(credentials.TLSInfo)
		if !ok {
			return errors.New("it does not speak TLS")
		}
		return k.mesh.Is(info.State, string(id))
	}
	return c
}

// keyring returns the keys of gossip, or nil.
func (k *locks) keyring() *gossip.Keyring {
	if k.keys == nil {
		return nil
	}
	return k.keys.ring
}

// pathKeys lists and changes the keys of gossip, by POST.
const pathKeys = "/keys"
