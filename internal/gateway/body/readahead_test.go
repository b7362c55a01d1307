package body

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// An upload is an HTTP/2 request whose client has sent some bytes, and is then quiet.
type upload struct {
	*http.Request
	stop func()
}

type quietAfter struct {
	io.Reader
	io.Closer
}

func beginUpload(t *testing.T, store *Store, client byte, sent int, length int64) upload {
	t.Helper()
	quiet, _ := io.Pipe()
	body := quietAfter{io.MultiReader(bytes.NewReader(make([]byte, sent)), quiet), quiet}
	r, stop := store.ReadAhead(&http.Request{ProtoMajor: 2, Body: body, ContentLength: length}, netip.AddrFrom4([4]byte{client}))
	time.Sleep(startDelay + maxPause)
	synctest.Wait()
	return upload{r, stop}
}

func (u upload) isRejected() bool { return errors.Is(context.Cause(u.Context()), ErrNoRoom) }

// Only an upload with a backlog holds a window, and one client gets at most half of them.
func TestWindowsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newTestStore(2 * StreamWindow) // eight windows
		var all []upload
		begin := func(client byte, sent int, length int64) upload {
			all = append(all, beginUpload(t, store, client, sent, length))
			return all[len(all)-1]
		}
		for range 100 {
			if begin(1, 20_000, -1).isRejected() || begin(1, 0, 1<<30).isRejected() {
				t.Fatal("an upload without a backlog is rejected")
			}
		}
		var rejected []bool
		for _, client := range []byte{1, 1, 1, 1, 1, 2, 2, 2} {
			rejected = append(rejected, begin(client, 200_000, -1).isRejected())
		}
		if want := []bool{4: true, 7: true}; !slices.Equal(rejected, want) {
			t.Errorf("rejected: %v, want %v", rejected, want)
		}
		if _, err := all[204].Body.Read(make([]byte, 1)); !errors.Is(err, ErrNoRoom) {
			t.Errorf("reading a rejected upload returns %v", err)
		}
		if begin(3, 200_000, 200_001).isRejected() {
			t.Error("a short upload needs a whole window")
		}
		if _, err := io.CopyN(io.Discard, all[200].Body, 200_000); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if used := store.windows.used.Load(); used != 5*StreamWindow+200_001 {
			t.Errorf("%d bytes of windows are in use after one backlog has been read", used)
		}
		for _, u := range all {
			u.stop()
		}
		if used := store.windows.used.Load(); used != 0 || len(store.accounts) != 0 {
			t.Errorf("%d bytes of windows and %d accounts are left", used, len(store.accounts))
		}
	})
}

// An upload that the upstream keeps reading needs no window, whatever its backlog.
func TestFlowingUploadNeedsNoWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &http.Request{ProtoMajor: 2, Body: io.NopCloser(bytes.NewReader(make([]byte, StreamWindow))), ContentLength: -1}
		r, stop := newTestStore(minChunk).ReadAhead(r, netip.Addr{})
		defer stop()
		for range StreamWindow / maxChunk {
			time.Sleep(maxPause - time.Millisecond)
			if _, err := io.ReadFull(r.Body, make([]byte, maxChunk)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Reading sends 100 Continue, so the gateway has time to reject an upload first.
func TestReadAheadWaitsForContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := bytes.NewReader(make([]byte, 100_000))
		r := &http.Request{ProtoMajor: 2, Body: io.NopCloser(source), ContentLength: -1}
		r, stop := newTestStore(StreamWindow).ReadAhead(r, netip.Addr{})
		defer stop()
		time.Sleep(startDelay - time.Millisecond)
		synctest.Wait()
		unread := source.Len()
		if n, err := io.Copy(io.Discard, r.Body); unread != 100_000 || n != 100_000 || err != nil {
			t.Errorf("%d bytes were unread, and then %d were read, with %v", unread, n, err)
		}
	})
}

// A slowSource takes that long for each read, even if it is closed meanwhile.
type slowSource time.Duration

func (s slowSource) Read([]byte) (int, error) {
	time.Sleep(time.Duration(s))
	return 0, io.EOF
}

func TestStopWaitsForLastRead(t *testing.T) {
	for name, c := range map[string]struct{ stopAfter, read, want time.Duration }{
		"no read has begun": {0, time.Minute, 0},
		"a read is running": {startDelay + time.Millisecond, 3 * time.Millisecond, 2 * time.Millisecond},
		"a read has ended":  {startDelay + time.Second, time.Millisecond, 0},
		"a read is stuck":   {startDelay + time.Millisecond, time.Minute, maxStopWait},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &http.Request{ProtoMajor: 2, Body: io.NopCloser(slowSource(c.read)), ContentLength: -1}
			_, stop := newTestStore(StreamWindow).ReadAhead(r, netip.Addr{})
			time.Sleep(c.stopAfter)
			began := time.Now()
			if stop(); time.Since(began) != c.want {
				t.Errorf("%s: stop took %v, want %v", name, time.Since(began), c.want)
			}
			time.Sleep(c.read)
		})
	}
}
