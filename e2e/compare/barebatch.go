package main

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// A batcher lets many callers share one bare stream, as transport/peer does for a nearby node: checks that arrive while
// a message is unanswered are sent in the next one. It shows the best throughput that such a gRPC stream between two
// processes can have, because nothing is encoded, decoded, decided or replicated, and there are no timeouts.
type batcher struct {
	stream  grpc.ClientStream
	message []byte        // with one check
	hasKeys bool          // messages have the keys of their checks instead
	answer  int           // length of the answer to one check
	wake    chan struct{} // has a value if checks were queued since run last looked
	done    chan struct{} // closed when the stream has ended

	mu     sync.Mutex
	queued []waiter // the waiting callers; guarded by mu
	err    error    // reason for the end of the stream; guarded by mu
}

// A waiter is a caller that waits for the answer about a key.
type waiter struct {
	key      string
	answered chan struct{}
}

// batchAsk opens a stream of the given method, which ends with ctx, and returns an asker whose callers share it.
func batchAsk(ctx context.Context, addr, method string) (asker, error) {
	s, message, err := openStream(ctx, addr, method)
	if err != nil {
		return nil, err
	}
	b := &batcher{
		stream: s, message: message, hasKeys: method == storesMethod, answer: proto.Size(bareAnswerFrame()),
		wake: make(chan struct{}, 1), done: make(chan struct{}),
	}
	go b.run()
	return func(int, limit) ask {
		answered := make(chan struct{}, 1)
		return func(_ context.Context, key string) (bool, error) { return b.ask(key, answered) }
	}, nil
}

// ask sends one check, and waits for its answer on the given channel.
func (b *batcher) ask(key string, answered chan struct{}) (bool, error) {
	b.mu.Lock()
	b.queued = append(b.queued, waiter{key, answered})
	first := len(b.queued) == 1
	b.mu.Unlock()
	if first {
		select {
		case b.wake <- struct{}{}:
		default:
		}
	}
	select {
	case <-answered:
		return true, nil
	case <-b.done:
		b.mu.Lock()
		defer b.mu.Unlock()
		return false, b.err
	}
}

// run sends messages and distributes their answers until the stream ends.
func (b *batcher) run() {
	defer close(b.done)
	var batch []waiter
	expected := 0
	for {
		if batch = b.gather(batch, expected); len(batch) == 0 {
			select {
			case <-b.wake:
				continue
			case <-b.stream.Context().Done():
				b.fail(b.stream.Context().Err())
				return
			}
		}
		if err := b.exchange(batch); err != nil {
			b.fail(err)
			return
		}
		b.mu.Lock()
		expected = len(batch) + len(b.queued)
		b.mu.Unlock()
		for _, w := range batch {
			w.answered <- struct{}{}
		}
	}
}

// gather yields until the expected number of callers waits, and then returns those that wait for the next batch. It reuses the
// memory of last, the previous batch.
func (b *batcher) gather(last []waiter, expected int) (batch []waiter) {
	for i, n := 0, 0; i < 4 && n < max(expected, 1); i++ { // as often as transport/peer
		runtime.Gosched()
		b.mu.Lock()
		n = len(b.queued)
		b.mu.Unlock()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	batch, b.queued = b.queued, last[:0]
	return batch
}

// encode returns the message for a batch.
func (b *batcher) encode(batch []waiter) frames {
	if !b.hasKeys {
		return bytes.Repeat(b.message, len(batch))
	}
	keys := make(frames, 0, len(batch)*keyBytes)
	for _, w := range batch {
		keys = append(keys, w.key...)
	}
	return keys
}

// exchange sends the message for a batch and waits for the answers.
func (b *batcher) exchange(batch []waiter) error {
	n := len(batch)
	if err := b.stream.SendMsg(b.encode(batch)); err != nil {
		return err
	}
	var in received
	if err := b.stream.RecvMsg(&in); err != nil {
		return err
	}
	if int(in) != n*b.answer {
		return fmt.Errorf("%d bytes answer %d asks, want %d", in, n, n*b.answer)
	}
	return nil
}

func (b *batcher) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
}
