package cluster

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Other nodes cache a holder's denials. When a key regains tokens early or is blocked, an
// OpInvalidateDenials request tells each node to drop its entry.

// onCredit invalidates any cached denials after tokens were returned to key. Without any, it returns nil.
func (h *holder) onCredit(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	h.credits.Add(1)
	if h.denialExpiries.has(now, key) {
		return h.invalidateUnlessBlocked(now, p, key)
	}
	return nil
}

// invalidateDenials makes all nodes drop their cached denials of key. It neither blocks nor retains
// key. The channel gets cap(dropped) values: one as each member confirms or is known to be
// unreachable.
func (h *holder) invalidateDenials(p ring.Partition, key string) (dropped <-chan struct{}) {
	return h.broadcastInvalidation(p, key, 0)
}

// invalidateUnlessBlocked returns nil if a block outlasts the cached denials: they still apply, and
// peers would mistake the message for a reset.
func (h *holder) invalidateUnlessBlocked(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	if s, _ := h.store.State(now, int(p), key); s.Penalty.BannedFor > timing.MaxDenialTTL && !s.Limit.HasBan() {
		return nil
	}
	return h.invalidateDenials(p, key)
}

// onInvalidateDenials handles an OpInvalidateDenials. It drops key's cached denial, records whether the key is
// blocked, and if so drops its lease.
func (h *holder) onInvalidateDenials(key string, blockFor time.Duration) {
	now := h.self.now()
	h.denials.Invalidate(now, key)
	if blockFor == 0 {
		h.fallback.blocks.Lift(now, key)
		return
	}
	h.fallback.blocks.Add(now, key, blockFor)
	h.borrower.Recall(key)
}

// broadcastInvalidation makes all nodes call onInvalidateDenials. See invalidateDenials.
func (h *holder) broadcastInvalidation(p ring.Partition, key string, blockFor time.Duration) (dropped <-chan struct{}) {
	h.onInvalidateDenials(key, blockFor)
	v := h.peers.View()
	if v == nil {
		return nil
	}
	key = strings.Clone(key) // outlives this call
	done := make(chan struct{}, len(v.Members))
	for _, m := range v.Members {
		if m.Conn == nil {
			done <- struct{}{}
			continue
		}
		isSilent := m.IsSilent()
		req := h.peers.NewRequest(protocol.OpInvalidateDenials)
		req.Checks = append(req.Checks, protocol.Check{Partition: p, Request: bucket.Request{Key: key}, BlockFor: blockFor})
		req.Wait = timing.MaxDenial
		isSent := h.guard.Go(func() {
			<-req.Finished() // after an error the denial stays cached until it expires
			h.peers.ReleaseRequest(req)
			if !isSilent {
				done <- struct{}{}
			}
		})
		if isSent {
			m.Conn.Send(req)
		}
		if !isSent || isSilent {
			done <- struct{}{}
		}
	}
	return done
}

// awaitInvalidation waits at most Config.PeerWait plus a few round trips.
func (h *holder) awaitInvalidation(ctx context.Context, all ...<-chan struct{}) {
	end := time.NewTimer(min(h.self.config.PeerWait+h.peers.View().LongestLag(), h.forwarder.slowPeerWait()))
	defer end.Stop()
	for _, dropped := range all {
		for range cap(dropped) {
			select {
			case <-dropped:
			case <-end.C:
				return
			case <-ctx.Done():
				return
			}
		}
	}
}

// denialExpiries records until when peers may cache each key's denial. Hash collisions cause extra
// invalidations, but never missed ones.
type denialExpiries [1 << 13]atomic.Int64

func (t *denialExpiries) entry(key string) *atomic.Int64 {
	return &t[ring.Hash(key)>>40%uint64(len(t))]
}

func (t *denialExpiries) extend(key string, until bucket.Instant) {
	for at := t.entry(key); ; {
		was := at.Load()
		if was >= int64(until) || at.CompareAndSwap(was, int64(until)) {
			return
		}
	}
}

func (t *denialExpiries) has(now bucket.Instant, key string) bool {
	return t.entry(key).Load() > int64(now)
}
