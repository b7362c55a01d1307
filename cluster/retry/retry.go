// Package retry is a bounded queue of work that is sent in the background until it succeeds.
// Applications do not need it: it is exported because the node and the gateway share it.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package retry

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Config configures a Queue.
type Config[T any] struct {
	Capacity   int  // the number of waiting items at which Add drops one; at least 1
	Batch      int  // the maximum number of items in one send; at least 1
	DropOldest bool // a full queue drops its oldest item instead of the new one

	// Run pauses for MinPause after each batch. The pause doubles, up to MaxPause, while most items of a batch fail.
	MinPause, MaxPause time.Duration

	// Expired, unless nil, reports whether an item is dropped instead of sent. It is called with the queue's lock held.
	Expired func(*T) bool
}

// A Queue keeps items in the order of their arrival. It is safe for concurrent use.
type Queue[T any] struct {
	config Config[T]
	wake   chan struct{} // signaled when items are waiting

	mu         sync.Mutex
	waiting    []T               // the oldest first; guarded by mu
	hadBacklog bool              // waiting has grown beyond one batch; guarded by mu
	inFlight   map[*[]T]struct{} // the batch of each Run that is sending; guarded by mu
}

// New returns an empty queue. Nothing is sent until Run is called.
func New[T any](c Config[T]) *Queue[T] {
	c.Capacity, c.Batch = max(c.Capacity, 1), max(c.Batch, 1)
	return &Queue[T]{config: c, wake: make(chan struct{}, 1), inFlight: make(map[*[]T]struct{})}
}

// Add queues item without blocking. It returns false if the queue was full, and has dropped item or the oldest one.
func (q *Queue[T]) Add(item T) (hadRoom bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if hadRoom = len(q.waiting) < q.config.Capacity; hadRoom {
		q.waiting = append(q.waiting, item)
		q.signal()
	} else if q.config.DropOldest {
		q.waiting = append(q.waiting[1:], item)
	}
	return hadRoom
}

func (q *Queue[T]) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// Len returns the number of waiting items, excluding those that are being sent.
func (q *Queue[T]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting)
}

// Contains reports whether an item that is waiting or being sent satisfies match, which is called
// with the queue's lock held.
func (q *Queue[T]) Contains(match func(*T) bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for batch := range q.inFlight {
		if contains(*batch, match) {
			return true
		}
	}
	return contains(q.waiting, match)
}

// contains is slices.ContainsFunc without a copy of each item.
func contains[T any](items []T, match func(*T) bool) bool {
	for i := range items {
		if match(&items[i]) {
			return true
		}
	}
	return false
}

// Run passes batches to send until ctx ends, and returns ctx's error. Several goroutines may call
// it. The function send must not change or keep its batch. The items that it returns go to the end
// of the queue, even if that is full, so each Run can exceed Capacity by one batch.
func (q *Queue[T]) Run(ctx context.Context, send func(ctx context.Context, batch []T) (failed []T)) error {
	var batch []T
	pause := q.config.MinPause
	for ctx.Err() == nil {
		if !q.beginBatch(&batch) {
			pause = q.config.MinPause
			await(ctx, q.wake)
			continue
		}
		failed := send(ctx, batch)
		pause = min(2*pause, q.config.MaxPause)
		if 2*len(failed) <= len(batch) { // most succeeded, so the receivers keep up
			pause = q.config.MinPause
		}
		q.endBatch(&batch, failed)
		if pause > 0 {
			await(ctx, time.After(pause))
		}
	}
	return ctx.Err()
}

func await[T any](ctx context.Context, c <-chan T) {
	select {
	case <-c:
	case <-ctx.Done():
	}
}

// beginBatch moves the oldest items that have not expired to batch, and reports whether there are any.
func (q *Queue[T]) beginBatch(batch *[]T) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for ; n < len(q.waiting) && len(*batch) < q.config.Batch; n++ {
		if q.config.Expired == nil || !q.config.Expired(&q.waiting[n]) {
			*batch = append(*batch, q.waiting[n])
		}
	}
	clear(q.waiting[:n])
	switch {
	case n < len(q.waiting):
		q.waiting, q.hadBacklog = q.waiting[n:], true
		q.signal() // for another Run
	case q.hadBacklog || n > q.config.Batch: // free its memory
		q.waiting, q.hadBacklog = nil, false
	default:
		q.waiting = q.waiting[:0]
	}
	if len(*batch) > 0 {
		q.inFlight[batch] = struct{}{}
	}
	return len(*batch) > 0
}

// endBatch empties batch and queues its failed items, in one step so that Contains does not miss them.
func (q *Queue[T]) endBatch(batch *[]T, failed []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, failed...)
	delete(q.inFlight, batch)
	*batch = slices.Delete(*batch, 0, len(*batch))
}
