package noriacaddy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/caddyserver/caddy/v2"
	"go.uber.org/zap/exp/zapslog"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/discover"
	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/secret"
)

// nodes stores this process's node under the key nodeKey, for as long as a configuration needs it.
var nodes = caddy.NewUsagePool() //nolint:gochecknoglobals // what outlives Caddy's configurations has no other place

const nodeKey = "node"

const (
	// After firstWait, Caddy serves without peers.
	firstWait = 10 * time.Second

	// laterWait is the time limit for each further start of the node, in the background.
	laterWait = time.Minute

	retryInterval = 2 * time.Second
)

var errNotJoined = errors.New("the node has not joined a cluster yet")

// A node is the node of this process. Caddy loads one configuration at a time, so adopt and
// Destruct never run concurrently.
type node struct {
	settings App                         // the fields that cannot change, which are all except Join
	join     atomic.Pointer[[]string]    // Join of the newest configuration
	fleet    atomic.Pointer[noria.Fleet] // decides alone until another node responds; never nil
	log      *slog.Logger
	stopJoin func() // stops keepJoining, and returns when its goroutine has ended
}

// startNode returns a node with the settings of a. If the node has not joined others within
// firstWait, it keeps trying in the background.
func startNode(a *App) (*node, error) {
	n := &node{
		settings: App{Name: a.Name, Gossip: a.Gossip, Peer: a.Peer, Secret: a.Secret, SecretMode: a.SecretMode, Insecure: a.Insecure},
		log:      slog.New(logHandler{func(h slog.Handler) slog.Handler { return h }}),
		stopJoin: func() {},
	}
	n.join.Store(&a.Join)
	if a.SecretMode == secret.Accept || a.SecretMode == secret.Use {
		n.log.Warn("processes without the secret can still join this cluster: continue the rollout until secret_mode is require",
			"mode", a.SecretMode)
	}
	fleet, err := n.start(context.Background(), firstWait)
	if err != nil && !errors.Is(err, errNotJoined) {
		return nil, err
	}
	n.fleet.Store(fleet)
	if err != nil {
		n.log.Warn("limits are decided by this Caddy alone until its node has joined others", "err", err)
		n.keepJoining()
	}
	return n, nil
}

// start makes one attempt to start the node. The error wraps errNotJoined if the node is not ready
// within the given duration. The end of ctx does not stop a node that is ready.
func (n *node) start(ctx context.Context, wait time.Duration) (*noria.Fleet, error) {
	c := noria.Config{
		Name: n.settings.Name, Join: *n.join.Load(), Listen: n.settings.Gossip, StartWait: 2 * wait, Logger: n.log,
		Peers: peer.Config{Listen: n.settings.Peer}, Insecure: n.settings.Insecure,
	}
	if n.settings.Secret != "" {
		if err := applySecret(&c, n.settings.Secret, n.settings.SecretMode); err != nil {
			return nil, err
		}
	}
	running, end := context.WithCancelCause(context.WithoutCancel(ctx))
	ready := context.AfterFunc(ctx, func() { end(context.Cause(ctx)) })
	late := time.AfterFunc(wait, func() { end(errNotJoined) })
	fleet, err := noria.Start(running, c)
	if inTime := ready() && late.Stop(); err == nil && !inTime { // the node is leaving already
		_ = fleet.Close()
		err = errNotJoined
	}
	return fleet, err
}

// keepJoining tries to start the node in the background, until it is ready or stopJoin is called.
func (n *node) keepJoining() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	n.stopJoin = func() {
		cancel()
		<-ended
	}
	go func() {
		defer close(ended)
		for {
			fleet, err := n.start(ctx, laterWait)
			if err == nil {
				n.fleet.Store(fleet)
				n.log.Info("the node has joined others, limits are shared")
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(retryInterval):
				n.log.Warn("limits are decided by this Caddy alone", "err", err)
			}
		}
	}()
}

// adopt applies the settings of a later configuration to n. It returns an error if a setting
// differs that cannot change.
func (n *node) adopt(a *App) error {
	var changed []string
	for _, s := range []struct{ name, old, wanted string }{
		{"name", n.settings.Name, a.Name},
		{"gossip", n.settings.Gossip, a.Gossip},
		{"peer", n.settings.Peer, a.Peer},
		{"secret", n.settings.Secret, a.Secret},
		{"secret_mode", n.settings.SecretMode, a.SecretMode},
		{"insecure", strconv.FormatBool(n.settings.Insecure), strconv.FormatBool(a.Insecure)},
	} {
		if s.old != s.wanted {
			changed = append(changed, s.name)
		}
	}
	if len(changed) > 0 {
		return fmt.Errorf("a reload cannot change the node's %s, because the running node holds this instance's buckets: restart Caddy",
			strings.Join(changed, ", "))
	}
	if old := n.join.Swap(&a.Join); slices.Equal(*old, a.Join) {
		return nil
	}
	if n.fleet.Load().Node() == nil {
		n.stopJoin() // the node may have started meanwhile
	}
	if running := n.fleet.Load().Node(); running != nil {
		n.joinOthers(running, a.Join)
	} else {
		n.keepJoining()
	}
	return nil
}

// joinOthers makes a running node join other nodes. The last argument has the format of App.Join.
func (n *node) joinOthers(running *cluster.Node, join []string) {
	ctx, cancel := context.WithTimeout(context.Background(), firstWait)
	defer cancel()
	sources := make([]discover.Source, len(join))
	for i, text := range join {
		sources[i], _ = discover.Parse(text) // Validate has checked the text
	}
	found, err := discover.New("", sources...).Find(ctx)
	if len(found) > 0 {
		err = running.Join(ctx, found...)
	}
	if err != nil {
		n.log.Warn("no node answers at the new places to join; Caddy tries them again when it restarts", "err", err)
	}
}

// Destruct implements caddy.Destructor. It returns when the other nodes have the buckets.
func (n *node) Destruct() error {
	n.stopJoin()
	if err := n.fleet.Load().Close(); err != nil && !errors.Is(err, cluster.ErrNotReady) {
		return fmt.Errorf("leave the cluster: %w", err)
	}
	return nil
}

// A logHandler writes to the log of the running configuration, which may be later than the
// configuration that started the node.
type logHandler struct {
	with func(slog.Handler) slog.Handler // adds attributes and groups
}

func (l logHandler) current() slog.Handler {
	return l.with(zapslog.NewHandler(caddy.Log().Core(), zapslog.WithName("noria"), zapslog.AddStacktraceAt(slog.LevelError+1)))
}

// Enabled implements slog.Handler.
func (l logHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return l.current().Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (l logHandler) Handle(ctx context.Context, r slog.Record) error {
	return l.current().Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (l logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logHandler{func(h slog.Handler) slog.Handler { return l.with(h).WithAttrs(attrs) }}
}

// WithGroup implements slog.Handler.
func (l logHandler) WithGroup(name string) slog.Handler {
	return logHandler{func(h slog.Handler) slog.Handler { return l.with(h).WithGroup(name) }}
}
