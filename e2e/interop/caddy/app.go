package noriacaddy

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/caddyserver/caddy/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/discover"
	"github.com/noriahq/noria/transport/noria"
)

// App is this Caddy's node. All Caddys of a cluster can use the same App; without one, they share no limits.
//
// The first configuration with a limit starts the node, and reloads keep its buckets. It hands them
// off and stops when no configuration needs it, or Caddy exits. A reload may change only Join.
//
// If no peer is reachable within 10 s of startup, Caddy serves anyway, and each limit's OnLost
// decides until one responds.
//
// All strings expand {env.NAME} and {file.PATH}.
type App struct {
	// Name is the node's name. It must be unique in the cluster, and should stay the same after a
	// restart. Default: the host's name.
	Name string `json:"name,omitempty"`

	// Join lists where to find other nodes: HOST:PORT, dns://NAME:PORT, srv://NAME or file://PATH.
	// This Caddy may be among them. Default: none, for the first node of a cluster.
	Join []string `json:"join,omitempty"`

	// Gossip is the HOST:PORT at which nodes find each other, over TCP and UDP. Default: the port
	// that Join names, or 7946. The default host is 127.0.0.1 if Join names no other machine, and
	// otherwise all addresses.
	Gossip string `json:"gossip,omitempty"`

	// Peer is the TCP HOST:PORT for requests between nodes. Default: a free port at Gossip's host.
	Peer string `json:"peer,omitempty"`

	// Secret encrypts and authenticates traffic between nodes. It needs at least 32 random bytes,
	// as from "openssl rand -base64 32". It is required if other machines can reach Gossip or Peer.
	Secret string `json:"secret,omitempty"`

	// SecretMode adds a Secret to a running cluster in three rollouts: "accept" still sends
	// plaintext, "use" encrypts but accepts plaintext, and "require" rejects it. Default: "require".
	SecretMode string `json:"secret_mode,omitempty"`

	// Insecure lets the node start without a Secret although other machines can reach it. Any of
	// them can then join and reset limits.
	Insecure bool `json:"insecure,omitempty"`

	rules map[string]rule
	ready chan struct{} // closed when node is set
	node  *node
	ended <-chan struct{}
}

// A rule has the settings that all handlers of one name share.
type rule struct {
	limit  bucket.Limit
	onLost bucket.OnLost
	key    string
}

// CaddyModule implements caddy.Module.
func (*App) CaddyModule() caddy.ModuleInfo {
	return caddy.ModuleInfo{ID: "noria", New: func() caddy.Module { return new(App) }}
}

// Provision implements caddy.Provisioner. It opens no port, because "caddy validate" calls it too.
func (a *App) Provision(ctx caddy.Context) error {
	a.rules, a.ready, a.ended = map[string]rule{}, make(chan struct{}), ctx.Done()
	for name, text := range a.texts() {
		value, err := caddy.NewReplacer().ReplaceOrErr(*text, true, true)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		*text = value
	}
	return nil
}

// texts returns the fields of a that may have placeholders, with their names.
func (a *App) texts() iter.Seq2[string, *string] {
	return func(yield func(string, *string) bool) {
		for i := range a.Join {
			if !yield("join", &a.Join[i]) {
				return
			}
		}
		_ = yield("name", &a.Name) && yield("gossip", &a.Gossip) && yield("peer", &a.Peer) &&
			yield("secret", &a.Secret) && yield("secret_mode", &a.SecretMode)
	}
}

// Validate implements caddy.Validator.
func (a *App) Validate() error {
	for _, text := range a.Join {
		if _, err := discover.Parse(text); err != nil {
			return fmt.Errorf("join: %w", err)
		}
	}
	return a.checkSecret()
}

// claim records the rule of a name. It returns an error if another handler has the name with a different rule.
func (a *App) claim(name string, r rule) error {
	if old, ok := a.rules[name]; ok && old != r {
		return errors.New("another limit has this name but a different limit, key or on_lost: give each a unique name")
	}
	a.rules[name] = r
	return nil
}

// Start implements caddy.App. It keeps the node of the running configuration, if there is one.
func (a *App) Start() error {
	value, kept, err := nodes.LoadOrNew(nodeKey, func() (caddy.Destructor, error) { return startNode(a) })
	if err != nil {
		return err
	}
	n := value.(*node)
	if kept {
		if err := n.adopt(a); err != nil {
			_, _ = nodes.Delete(nodeKey) // the running configuration still has the node
			return err
		}
	}
	a.node = n
	close(a.ready)
	return nil
}

// Stop implements caddy.App. It does nothing, because Caddy serves requests until Cleanup.
func (*App) Stop() error { return nil }

// Cleanup implements caddy.CleanerUpper. If no other configuration uses the node, the node hands
// over its buckets and ends.
func (a *App) Cleanup() error {
	if a.node == nil {
		return nil
	}
	_, err := nodes.Delete(nodeKey)
	return err
}

// fleet returns the Fleet that decides. It waits for Start, because Caddy may start its servers earlier.
func (a *App) fleet(ctx context.Context) (*noria.Fleet, error) {
	select {
	case <-a.ready:
		return a.node.fleet.Load(), nil
	default:
	}
	select {
	case <-a.ready:
		return a.node.fleet.Load(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-a.ended:
		return nil, cluster.ErrNotReady
	}
}

// A checker makes an App a middleware.Checker.
type checker struct{ app *App }

// Check decides on one request.
func (c checker) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	f, err := c.app.fleet(ctx)
	if err != nil {
		return bucket.Decision{}, err
	}
	return f.Check(ctx, r)
}

// CheckAll implements middleware.Checker.
func (c checker) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	f, err := c.app.fleet(ctx)
	if err != nil {
		return nil, err
	}
	return f.CheckAll(ctx, rs)
}

// GiveBack refunds a request that is not served.
func (c checker) GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	f, err := c.app.fleet(ctx)
	if err != nil {
		return bucket.Decision{}, err
	}
	return f.GiveBack(ctx, r)
}

// Node returns the node whose scheduler orders queued requests, or nil before it has started.
func (c checker) Node() *cluster.Node {
	select {
	case <-c.app.ready:
		return c.app.node.fleet.Load().Node()
	default:
		return nil
	}
}

// Package middleware detects these methods by type assertion.
var _ interface {
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
	Node() *cluster.Node
} = checker{}

// Caddy detects the features of a module by these interfaces.
var (
	_ caddy.App          = (*App)(nil)
	_ caddy.Provisioner  = (*App)(nil)
	_ caddy.Validator    = (*App)(nil)
	_ caddy.CleanerUpper = (*App)(nil)
)
