package commands

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/reconnect"
)

// locks has the contents of the files that protect a node's ports. A nil field protects nothing.
type locks struct {
	mesh        *certs.Mesh
	keys        *keyFile
	apiPair     *certs.Pair
	apiClients  *certs.Roots
	apiTokens   *bearer.Tokens
	adminPair   *certs.Pair
	adminTokens *bearer.Tokens
	adminOpen   bool // only this machine can reach the admin port, or everybody who reaches it may do everything
	needsAdmin  bool // changes at the admin port require a token, even if there is no file of tokens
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
		k.apiPair, err = certs.New(certs.Config{CertFile: g.api.cert, KeyFile: g.api.key, Logger: log})
		try(err, "--api-tls-cert, --api-tls-key")
	}
	if g.api.clientCA != "" {
		k.apiClients, err = certs.NewRoots(g.api.clientCA, log)
		try(err, "--api-client-ca")
	}
	if g.api.tokens != "" {
		k.apiTokens, err = bearer.New(g.api.tokens, log)
		try(err, "--api-token-file")
	}
	if g.admin.cert != "" {
		k.adminPair, err = certs.New(certs.Config{CertFile: g.admin.cert, KeyFile: g.admin.key, Logger: log})
		try(err, "--admin-tls-cert, --admin-tls-key")
	}
	if g.admin.tokens != "" {
		k.adminTokens, err = bearer.New(g.admin.tokens, log)
		try(err, "--admin-token-file")
	}
	k.adminOpen = isLoopback(s.listen[portAdmin]) || g.admin.tokens == ""
	k.needsAdmin = g.needsAdmin || g.admin.tokens != ""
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
	for _, p := range []*certs.Pair{k.apiPair, k.adminPair} {
		if p != nil {
			g.Go(func() error { return p.Run(ctx) })
		}
	}
	if k.apiClients != nil {
		g.Go(func() error { return k.apiClients.Run(ctx) })
	}
	for _, t := range []*bearer.Tokens{k.apiTokens, k.adminTokens} {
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

// apiGuard returns the guard for callers of the API. The result closed is false if everybody may call the API.
func (k *locks) apiGuard() (g bearer.Guard, closed bool) {
	g = bearer.Guard{
		Tokens: k.apiTokens, Admin: k.adminTokens, Certificates: k.apiClients != nil,
		Open:   func(r *http.Request) bool { return r.URL.Path == gubernator.PathLiveCheck },
		Refuse: refuse,
	}
	return g, k.apiTokens != nil || k.apiClients != nil
}

// guardAPI adds the guards of the API to its server s. They call onRefused for each request that they refuse.
func (k *locks) guardAPI(s *http.Server, onRefused func(error)) *http.Server {
	s.Handler = ownPages(s.Handler)
	if g, closed := k.apiGuard(); closed {
		g.OnRefused = onRefused
		s.Handler = g.Wrap(s.Handler)
	}
	if k.apiPair != nil {
		s.TLSConfig = k.apiPair.Config()
		k.apiClients.Ask(s.TLSConfig, k.apiTokens == nil)
		k.apiClients.HTTP(s)
	}
	return s
}

// grpcOptions returns options that add the guards of the API to a gRPC server. Health checks need no authentication.
func (k *locks) grpcOptions(a *reconnect.Asker, onRefused func(error)) []grpc.ServerOption {
	creds := insecure.NewCredentials()
	if k.apiPair != nil {
		config := k.apiPair.Config()
		k.apiClients.Ask(config, k.apiTokens == nil)
		creds = k.apiClients.Credentials(credentials.NewTLS(config))
	}
	options := []grpc.ServerOption{grpc.Creds(a.Credentials(creds))}
	if g, closed := k.apiGuard(); closed {
		g.OnRefused = onRefused
		options = append(options, g.ServerOptions("/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch", "/grpc.health.v1.Health/List", "/pb.gubernator.V1/LiveCheck")...)
	}
	return options
}

// guardAdmin adds the guards of the admin port to its server s.
func (k *locks) guardAdmin(s *http.Server) *http.Server {
	g := bearer.Guard{
		Admin: k.adminTokens, Basic: true, Refuse: refuse,
		Open: func(r *http.Request) bool {
			switch r.URL.Path {
			case "/healthz", "/readyz":
				return true
			case pathLogin, pathKeys:
				return false
			case pathForget:
				return !k.needsAdmin && !misled(r)
			}
			return k.adminOpen
		},
	}
	s.Handler = g.Wrap(http.NewCrossOriginProtection().Handler(s.Handler))
	if k.adminPair != nil {
		s.TLSConfig = k.adminPair.Config()
	}
	return s
}

// refuse answers a request that a guard has refused.
func refuse(w http.ResponseWriter, r *http.Request, err error) { api.WriteProblem(w, r, err) }

// pathLogin makes a browser ask for the admin's token, even if the other pages need none. Then it redirects to the
// console.
const pathLogin = "/login"

// pathKeys lists and changes the keys of gossip, by POST.
const pathKeys = "/keys"
