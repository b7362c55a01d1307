package body

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/noriahq/noria/internal/policy"
)

func newTestStore(memory int64) *Store {
	return NewStore(memory, -1, "", slog.New(slog.DiscardHandler))
}

// A choppyReader returns at most n bytes per read.
type choppyReader struct {
	io.Reader
	n int
}

func (r choppyReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), r.n)]) }

// However attempts interleave their reads, each gets a prefix of the body, and the newest all of it.
// A body of up to MaxReplay bytes can always be sent again, and uses memory only until it is released.
func TestReplayRepeatsBody(t *testing.T) {
	content := make([]byte, 3*MaxReplay)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	rapid.Check(t, func(t *rapid.T) {
		want := content[:rapid.SampledFrom([]int{1, minChunk, 5000, MaxReplay - 1, MaxReplay, MaxReplay + 2, len(content)}).Draw(t, "size")]
		source := choppyReader{bytes.NewReader(want), rapid.SampledFrom([]int{700, 1 << 20}).Draw(t, "chunk")}
		r := &http.Request{Body: io.NopCloser(source), ContentLength: rapid.SampledFrom([]int64{-1, int64(len(want))}).Draw(t, "length")}
		store := newTestStore(1 << 20)
		replay := NewReplay(r, store.NewBuffer(new(policy.Attributes)))
		var readers []io.Reader
		var got [][]byte
		for range rapid.IntRange(1, 4).Draw(t, "attempts") {
			canReplay := replay.CanReplay()
			next, err := replay.Next(r.Body)
			if canReplay != (err == nil) || !canReplay && len(want) <= MaxReplay {
				t.Fatalf("CanReplay is %t, and Next returns %v", canReplay, err)
			} else if err != nil {
				break
			}
			readers, got = append(readers, next), append(got, nil)
			for range rapid.IntRange(0, 3).Draw(t, "reads") {
				i := rapid.IntRange(0, len(readers)-1).Draw(t, "reader")
				part, _ := io.ReadAll(io.LimitReader(readers[i], int64(rapid.IntRange(1, MaxReplay).Draw(t, "n"))))
				got[i] = append(got[i], part...)
			}
		}
		if used, _, _ := store.Stats(); used > MaxReplay || used > 0 && !replay.CanReplay() ||
			used == 0 && len(got[0]) > exemptBytes && len(want) <= MaxReplay {
			t.Fatalf("%d bytes of memory are in use after %d were read", used, len(got[0]))
		}
		replay.Release()
		for i, reader := range slices.Backward(readers) {
			rest, err := io.ReadAll(reader)
			if all := append(got[i], rest...); !bytes.HasPrefix(want, all) || err == nil != (len(all) == len(want)) ||
				err != nil && (i == len(readers)-1 || !errors.Is(err, ErrNotReplayable)) {
				t.Fatalf("attempt %d of %d reads %d of %d bytes, and then %v", i+1, len(readers), len(all), len(want), err)
			}
		}
		if used, _, _ := store.Stats(); used != 0 || replay.IsBroken() {
			t.Fatalf("%d bytes of memory are left; broken: %t", used, replay.IsBroken())
		}
	})
}

// Without memory or retries, a body is still sent, and can be sent again only if none of it was read.
func TestReplayWithoutRoom(t *testing.T) {
	for _, quota := range []*Buffer{nil, newTestStore(2).NewBuffer(new(policy.Attributes))} {
		r := &http.Request{Body: io.NopCloser(bytes.NewReader(make([]byte, 50_000))), ContentLength: 50_000}
		replay := NewReplay(r, quota)
		_, _ = replay.Next(r.Body)
		second, err := replay.Next(nil)
		if err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(io.Discard, second); n != 50_000 || err != nil || replay.CanReplay() {
			t.Errorf("read %d bytes and %v; CanReplay: %t", n, err, replay.CanReplay())
		}
	}
}

// Closing a reader ends its wait for a quiet client, and loses nothing that arrives later.
func TestCloseInterruptsReplayRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, client := io.Pipe()
		r := &http.Request{Body: source, ContentLength: -1}
		replay := NewReplay(r, newTestStore(1<<20).NewBuffer(new(policy.Attributes)))
		first, _ := replay.Next(r.Body)
		results := make(chan error)
		read := func(r io.Reader) { results <- iotest.TestReader(r, []byte("late")) }
		go read(first)
		synctest.Wait()
		_ = first.Close()
		if err := <-results; err == nil {
			t.Error("the closed reader has the body")
		}
		second := replay.Detach()
		_, _ = io.WriteString(client, "late")
		if got, err := io.ReadAll(io.LimitReader(second, 4)); string(got) != "late" || err != nil {
			t.Errorf("the second reader has %q and %v", got, err)
		}
		go read(second)
		synctest.Wait()
		replay.Close()
		<-results
		_ = client.CloseWithError(io.ErrUnexpectedEOF)
		synctest.Wait()
		if !replay.IsBroken() {
			t.Error("a truncated body is not broken")
		}
	})
}
