package cluster

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/ring"
)

// onGiven is called after key got tokens back. If other nodes may have cached a denial, it returns
// the result of forgetUnlessBlocked, and otherwise nil.
func (h *holder) onGiven(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	h.given.Add(1)
	if h.denialExpiries.has(now, key) {
		return h.forgetUnlessBlocked(now, p, key)
	}
	return nil
}

// forgetDenials makes all nodes drop their cached denials of key. It neither blocks nor keeps key.
//
// The channel's capacity is the number of members. It gets one value for each member that has
// confirmed or is unreachable, and immediately for those already known to be silent.
func (h *holder) forgetDenials(p ring.Partition, key string) (dropped <-chan struct{}) {
	return h.broadcastForget(p, key, 0)
}

// forgetUnlessBlocked is forgetDenials after a refund. It returns nil if a block outlasts the
// cached denials: they still apply, and other nodes would mistake the message for a reset.
func (h *holder) forgetUnlessBlocked(now bucket.Instant, p ring.Partition, key string) (dropped <-chan struct{}) {
	if s, _ := h.store.State(now, int(p), key); s.Penalty.BannedFor > timing.MaxRepeat && !s.Limit.HasBan() {
		return nil
	}
	return h.forgetDenials(p, key)
}

// onForget drops this node's cached denial of key, and its lease if the key was blocked. It records
// whether the key is blocked.
func (h *holder) onForget(key string, blockFor time.Duration) {
	now := h.self.now()
	h.denials.Forget(now, key)
	if blockFor == 0 {
		h.fallback.blocks.Lift(now, key)
		return
	}
	h.fallback.blocks.Add(now, key, blockFor)
	h.borrower.Recall(key)
}

// broadcastForget makes all nodes call onForget. It is otherwise like forgetDenials.
func (h *holder) broadcastForget(p ring.Partition, key string, blockFor time.Duration) (dropped <-chan struct{}) {
	h.onForget(key, blockFor)
	v := h.peers.View()
	if v == nil {
		return nil
	}
	key = strings.Clone(key) // the key may be sent after this call has returned
	done := make(chan struct{}, len(v.Members))
	for _, m := range v.Members {
		if m.Conn == nil {
			done <- struct{}{}
			continue
		}
		isSilent := m.IsSilent()
		a := h.peers.NewAsk(OpForget)
		a.Checks = append(a.Checks, Check{Partition: p, Request: bucket.Request{Key: key}, BlockFor: blockFor})
		a.Wait = timing.MaxDenial
		isSent := h.guard.Go(func() {
			<-a.Finished() // after an error the denial stays cached until it expires
			h.peers.ReleaseAsk(a)
			if !isSilent {
				done <- struct{}{}
			}
		})
		if isSent {
			m.Conn.Ask(a)
		}
		if !isSent || isSilent {
			done <- struct{}{}
		}
	}
	return done
}

// awaitDropped waits for the channels of forgetDenials, for at most Config.PeerWait plus a few
// round trips.
func (h *holder) awaitDropped(ctx context.Context, all ...<-chan struct{}) {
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

// denialExpiries records, for each key, until when other nodes may cache this holder's denial. If
// the key gets tokens earlier, other than by refill, they are told to drop it. Keys may share an
// entry, so a denial may be dropped needlessly, but none is missed.
type denialExpiries [1 << 13]atomic.Int64

func (t *denialExpiries) entry(key string) *atomic.Int64 {
	return &t[ring.Hash(key)>>40%uint64(len(t))]
}

// extend records that a denial of key may be cached until then.
func (t *denialExpiries) extend(key string, until bucket.Instant) {
	for at := t.entry(key); ; {
		was := at.Load()
		if was >= int64(until) || at.CompareAndSwap(was, int64(until)) {
			return
		}
	}
}

// has reports whether another node may have a cached denial of key.
func (t *denialExpiries) has(now bucket.Instant, key string) bool {
	return t.entry(key).Load() > int64(now)
}
