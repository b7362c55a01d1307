package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/cluster/internal/crash"
)

const (
	joinConcurrency = 8
	maxAddrsPerSeed = 16
)

// Join waits for Run to start, then tries each seed (a gossip host:port) once, concurrently. It
// returns how many succeeded. View then lists all members and any ID conflicts.
//
// The error is nil if a seed succeeded or all are this node. Otherwise it wraps ErrNoSeed and each
// seed's error: ErrMismatch, ErrIDTaken, ErrSecret, syscall.ECONNREFUSED, a net.Error timeout, and
// so on. It is ErrClosed if Run has ended, or ctx's error. See also Config.SkipRefusing.
func (g *Gossip) Join(ctx context.Context, seeds []string) (n int, err error) {
	if err := g.waitStarted(ctx); err != nil {
		return 0, err
	}
	g.seeds.add(seeds)
	errs := make([]error, len(seeds))
	var tasks sync.WaitGroup
	semaphore := make(chan struct{}, joinConcurrency)
	for i, seed := range seeds {
		semaphore <- struct{}{}
		crash.Go(ctx, &tasks, func() {
			defer func() { <-semaphore }()
			errs[i] = g.joinSeed(ctx, seed)
		})
	}
	tasks.Wait()
	return g.summarizeJoin(ctx, seeds, errs)
}

// Meet is like Join for one IP:port, but never retries the address later and does not wrap ErrNoSeed.
// A node that accepts the connection has 12 s to respond, after which the error wraps ErrSilent.
func (g *Gossip) Meet(ctx context.Context, addr string) error {
	if err := g.waitStarted(ctx); err != nil {
		return err
	}
	return g.joinAddrWithin(ctx, addr, maxResponseWait)
}

func (g *Gossip) waitStarted(ctx context.Context) error {
	select {
	case <-g.ready:
		return nil
	case <-g.done:
		return ErrClosed
	case <-g.stop:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// summarizeJoin combines per-seed errors into Join's result.
func (g *Gossip) summarizeJoin(ctx context.Context, seeds []string, errs []error) (n int, err error) {
	var failed seedErrors
	var levels []slog.Level
	// A list that lacks this node is out of date, and may lack others too.
	listsSelf := slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, errSelf) })
	for i, err := range errs {
		switch {
		case err == nil:
			n++
		case listsSelf && g.isForeign(seeds[i], err):
			g.config.Logger.Info("seed refuses connections; not counted as a member", "address", seeds[i])
		case !errors.Is(err, errSelf):
			levels = append(levels, g.seedLevel(seeds[i], err))
			failed = append(failed, fmt.Errorf("seed %s: %w", seeds[i], err))
		}
	}
	if n > 0 || len(failed) == 0 {
		for i, err := range failed {
			g.config.Logger.Log(ctx, levels[i], "cannot join through seed", "err", err)
		}
		return n, nil
	}
	return 0, fmt.Errorf("%w: %w", ErrNoSeed, failed)
}

// seedLevel returns the log level for a failed seed when another succeeded. Unreachable nodes are
// normal during rollouts.
func (g *Gossip) seedLevel(seed string, err error) slog.Level {
	isRejected := errors.Is(err, ErrMismatch) || errors.Is(err, ErrSecret)
	if !isRejected && (g.seeds.wasFound(seed) || errors.Is(err, syscall.ECONNREFUSED)) {
		return slog.LevelInfo
	}
	return slog.LevelWarn
}

// isForeign reports whether the join error shows that addr belongs to another program.
func (g *Gossip) isForeign(addr string, err error) bool {
	return g.config.SkipRefusing && errors.Is(err, syscall.ECONNREFUSED) && g.seeds.wasFound(addr)
}

type seedErrors []error

func (e seedErrors) Unwrap() []error { return e }

func (e seedErrors) Error() string {
	texts := make([]string, len(e))
	for i, err := range e {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

var errSelf = errors.New("this is the node's own address")

func (g *Gossip) joinSeed(ctx context.Context, seed string) error {
	addrs, err := resolveSeed(ctx, seed)
	if err != nil {
		return err
	}
	var errs seedErrors
	for _, addr := range addrs {
		err := g.joinAddr(ctx, addr)
		if err == nil || ctx.Err() != nil || len(addrs) == 1 {
			return err
		}
		if !errors.Is(err, errSelf) {
			errs = append(errs, fmt.Errorf("%s: %w", addr, err))
		}
	}
	if len(errs) == 0 {
		return errSelf
	}
	return errs
}

func resolveSeed(ctx context.Context, seed string) ([]string, error) {
	host, port, err := splitHostPort(seed)
	if err != nil {
		return nil, err
	}
	if port == 0 || host == "" {
		return nil, errors.New("expected host:port")
	}
	text := strconv.Itoa(int(port))
	if ip, err := netip.ParseAddr(host); err == nil {
		return []string{net.JoinHostPort(ip.Unmap().String(), text)}, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	addrs := make([]string, 0, len(ips))
	for _, ip := range ips[:min(len(ips), maxAddrsPerSeed)] {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), text))
	}
	return addrs, nil
}

func (g *Gossip) joinAddr(ctx context.Context, addr string) error {
	return g.joinAddrWithin(ctx, addr, g.config.streamTimeout)
}

// joinAddrWithin allows responseWait for each step after connecting.
func (g *Gossip) joinAddrWithin(ctx context.Context, addr string, responseWait time.Duration) error {
	w, err := g.openTransport()
	if err != nil {
		return err
	}
	if addr == w.addr() {
		return errSelf
	}
	token, try, err := w.startAttempt(ctx, addr, responseWait)
	if err != nil {
		return err
	}
	defer w.endAttempt(token)
	if _, err = g.list.Join([]string{token + "/" + addr}); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return g.explainJoin(try, err)
	}
	for range 100 {
		if !g.roster.neverSawPeer() {
			return nil
		}
		select { // the other node may not be in the roster yet
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return errSelf // addr is an alias of this node
}

// explainJoin turns memberlist's error into an actionable one.
func (g *Gossip) explainJoin(try *joinAttempt, err error) error {
	var many interface{ WrappedErrors() []error } // it has one element
	text := err.Error()
	if errors.As(err, &many) {
		text = many.WrappedErrors()[0].Error()
	}
	for _, refusal := range []error{ErrMismatch, ErrIDTaken} {
		if _, after, ok := strings.Cut(text, refusal.Error()+": "); ok {
			if g.config.SkipOtherLabels && strings.HasPrefix(after, "label ") && g.seeds.wasFound(try.addr) {
				return errors.New("it belongs to another cluster: " + after)
			}
			return fmt.Errorf("%w: %s", refusal, after)
		}
	}
	lost := try.firstErr()
	if try.isAccepted && errors.Is(lost, os.ErrDeadlineExceeded) {
		return fmt.Errorf("%w within %v: %w", ErrSilent, try.responseWait, os.ErrDeadlineExceeded)
	}
	if lost != nil {
		return g.explainNetwork(lost)
	}
	if try.prefix != "" && !isGossip(try.prefix) {
		return errors.New("its response is not gossip; is it a gossip address?")
	}
	if err := explainEncryption(text); err != nil {
		return err
	}
	return errors.New(strings.TrimPrefix(text, "failed to join "+try.addr+": "))
}

func (g *Gossip) explainNetwork(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // without the address
	}
	var late interface{ Timeout() bool }
	switch {
	case errors.As(err, &late) && late.Timeout():
		return fmt.Errorf("no response within %v: %w", g.config.streamTimeout, err)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE): // timing decides which
		return fmt.Errorf("connection closed without a response; is it a gossip address? %w", err)
	case errors.Is(err, context.Canceled), errors.Is(err, net.ErrClosed): // the caller's ctx has not ended, so Run must have ended
		return ErrClosed
	}
	return err
}
