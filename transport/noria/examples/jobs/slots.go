// Package jobs limits how many jobs each tenant has at once, over all workers of a job queue: River or asynq. A job that finds no
// slot is put back for later, which spends none of its attempts.
//
//	slots := &jobs.Slots{Fleet: fleet, Limit: bucket.MustParseLimit("concurrency 5"), Keep: time.Minute, Pause: 10 * time.Second}
//
// A worker that ends stops its queue's client or server first, and then calls Close of the Fleet. So the slots of its last jobs are
// free at once.
package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/transport/noria"
)

// ErrBusy is the error of a job that was not worked: its tenant has no free slot, or no token.
var ErrBusy = errors.New("the tenant has no free slot")

// Slots has the slots of all tenants.
type Slots struct {
	// Fleet is the *noria.Fleet of this worker.
	Fleet limiter.Cluster

	// Limit is how many jobs a tenant may have at once, such as "concurrency 5".
	Limit bucket.Limit

	// Starts limits how often a tenant's jobs may start, unless it is nil. Fleet.NamedLimiter returns one.
	Starts *noria.Limiter

	// Keep is how long the slots of a worker that has crashed stay taken, at most bucket.MaxReserve. Jobs may take longer.
	Keep time.Duration

	// Pause is the average wait of a job that found no slot. Each wait varies by up to 50% in either direction. With a shorter
	// Pause, free slots are taken sooner. With a longer one, the queue has less work while many jobs wait.
	Pause time.Duration
}

// Run calls work while it has one of tenant's slots, and returns work's error, or ErrBusy if there is no slot.
func (s *Slots) Run(ctx context.Context, tenant string, work func(context.Context) error) error {
	slot := bucket.Settlement{Key: limiter.Key("jobs", tenant), ID: rand.Text()}
	d, err := s.Fleet.Check(ctx, bucket.Request{
		Key: slot.Key, ID: slot.ID, Limit: s.Limit, Cost: 1, Reserve: s.Keep,
		OnLost:     bucket.Deny, // while nobody knows how many slots are taken, jobs wait
		Durability: bucket.Sync, // the slots outlive the node that counts them
	})
	if err != nil {
		return err
	}
	if d.Allowed || d.Degraded { // a refusal that did not come from the key's holder may have taken a slot too
		defer s.free(context.WithoutCancel(ctx), slot) // also if work panics
	}
	if !d.Allowed {
		return ErrBusy
	}
	if s.Starts != nil && !s.Starts.Allow(ctx, tenant) {
		return ErrBusy
	}
	ctx, lose := context.WithCancelCause(ctx)
	defer lose(nil)
	go s.renew(ctx, slot, lose)
	err = work(ctx)
	if err != nil && errors.Is(context.Cause(ctx), ErrBusy) {
		return ErrBusy
	}
	return err
}

// renew keeps slot until ctx ends. It calls the function lose when another job may have the slot, because this worker
// was frozen or reached no node for too long.
func (s *Slots) renew(ctx context.Context, slot bucket.Settlement, lose context.CancelCauseFunc) {
	slot.Renew = s.Keep
	tick := time.NewTicker(s.Keep / 4)
	defer tick.Stop()
	for end := time.Now().Add(s.Keep); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		asked := time.Now()
		settled, err := s.Fleet.Settle(ctx, slot)
		switch {
		case err == nil && settled[0].Known:
			end = asked.Add(s.Keep)
		case err == nil, time.Until(end) < s.Keep*3/8: // the next try would come after the slot was lost
			lose(ErrBusy)
			return
		}
	}
}

// free gives slot back. A try takes half a second if no node answers. After the last try, the slot is free when Keep
// has passed.
func (s *Slots) free(ctx context.Context, slot bucket.Settlement) {
	for range 6 {
		if _, err := s.Fleet.Settle(ctx, slot); err == nil {
			return
		}
	}
}

// pause returns how long a job that found no slot waits.
func (s *Slots) pause() time.Duration { return s.Pause/2 + mathrand.N(s.Pause) }
