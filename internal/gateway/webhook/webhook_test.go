package webhook

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const (
	oldSecret = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz"
	newSecret = "whsec_YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4"
)

// Scripted responses other than status lines.
const (
	unreachable = "unreachable"
	silent      = "silent"
	endless     = "endless"
)

// A receiver plays its responses in order, repeating the last. It verifies each request with both secrets.
type receiver struct {
	*Sender
	t    *testing.T
	stop func() // ends Run, and waits for it
	log  strings.Builder

	mu        sync.Mutex
	responses []string    // guarded by mu
	times     []time.Time // of the attempts; guarded by mu
}

func newReceiver(t *testing.T, replies ...string) *receiver {
	t.Helper()
	r := &receiver{t: t, responses: replies}
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(oldSecret+"\n"+newSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.Sender = New(r.dial, slog.New(slog.NewTextHandler(&r.log, nil)))
	r.transport.Proxy = nil
	r.Use(&policy.Webhook{URL: &url.URL{Scheme: "http", Host: "receiver.test", Path: "/hidden", RawQuery: "key=hidden"}, SecretFile: file})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	r.stop = func() { cancel(); running.Wait() }
	t.Cleanup(r.stop)
	return r
}

func (r *receiver) dial(context.Context, string, string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	response := r.responses[min(len(r.times), len(r.responses)-1)]
	r.times = append(r.times, time.Now())
	if response == unreachable {
		return nil, errors.New("connection refused")
	}
	ours, theirs := net.Pipe()
	go r.serve(theirs, response)
	return ours, nil
}

func (r *receiver) serve(c net.Conn, response string) {
	defer c.Close()
	req, err := http.ReadRequest(bufio.NewReader(c))
	if err != nil {
		return
	}
	body, _ := io.ReadAll(req.Body)
	for _, secret := range []string{oldSecret, newSecret} {
		if verifier, _ := standardwebhooks.NewWebhook(secret); verifier.Verify(body, req.Header) != nil || req.URL.Path != "/hidden" {
			r.t.Errorf("the request to %s with the header %v is not valid", req.URL, req.Header)
		}
	}
	switch response {
	case silent:
		_, _ = io.Copy(io.Discard, c)
	case endless:
		for _, err = io.WriteString(c, "HTTP/1.1 200 OK\r\n\r\n"); err == nil; {
			_, err = c.Write(make([]byte, 4096))
		}
	default:
		fmt.Fprintf(c, "HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", response)
	}
}

// want stops the sender, and checks its counters and its log.
func (r *receiver) want(want figures.Webhook) {
	r.t.Helper()
	if got := r.Stats(); got != want {
		r.t.Errorf("the counters are %+v, want %+v", got, want)
	}
	r.stop()
	log := r.log.String()
	if strings.Contains(log, "hidden") || strings.Contains(log, "whsec_") {
		r.t.Errorf("the log has a secret:\n%s", log)
	}
	if lines := strings.Count(log, "webhook dropped"); uint64(lines) != want.Dropped+uint64(want.Pending) {
		r.t.Errorf("the log has %d dropped messages, want all that were not delivered", lines)
	}
}

func TestRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReceiver(t, unreachable, "500 No", "307 There\r\nLocation: /other", "429 Later\r\nRetry-After: 600", silent, endless)
		r.Send("1", []byte("{}"))
		time.Sleep(time.Hour)
		r.want(figures.Webhook{Delivered: 1, Failed: 5})
		for i, most := range []float64{5, 10, 20, 600, 15 + 80} {
			if pause := r.times[i+1].Sub(r.times[i]).Seconds(); pause > most || pause < most*3/4 {
				t.Errorf("attempt %d comes after %v s, want up to a quarter less than %v s", i+2, pause, most)
			}
		}
	})
}

func TestRetriesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gone, broken := newReceiver(t, "410 Gone"), newReceiver(t, "500 No")
		gone.Send("1", nil)
		broken.Send("1", nil)
		time.Sleep(retryPeriod - time.Minute)
		if got := broken.Stats(); got.Pending != 1 {
			t.Errorf("before the end of the retries: %+v", got)
		}
		time.Sleep(2 * maxBackoff)
		gone.want(figures.Webhook{Dropped: 1, Failed: 1})
		broken.want(figures.Webhook{Dropped: 1, Failed: broken.Stats().Failed})
	})
}

func TestQueueIsBounded(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newReceiver(t, silent)
		for i := range maxPending + 3 {
			r.Send(fmt.Sprint(i), nil)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		r.Flush(ctx)
		r.want(figures.Webhook{Pending: maxPending, Dropped: 3})
		if len(r.times) != maxConcurrent {
			t.Errorf("%d requests ran at the same time, want %d", len(r.times), maxConcurrent)
		}
	})
}

func TestFlushSkipsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReceiver(t, "503 No", "503 No", "503 No", "204 Yes")
		r.Send("1", nil)
		r.Send("2", nil)
		time.Sleep(time.Second)
		began := time.Now()
		r.Flush(t.Context())
		if time.Since(began) > time.Second {
			t.Errorf("Flush took %v", time.Since(began))
		}
		r.want(figures.Webhook{Delivered: 1, Dropped: 1, Failed: 3})
	})
}

func TestBadSecrets(t *testing.T) {
	for _, text := range []string{
		"", " \n", oldSecret[6:], oldSecret[:18], oldSecret + " hidden", `"` + oldSecret + `"`, "whsec_" + strings.Repeat("MDEy", 22),
	} {
		if _, err := parseSecrets("a.txt", text); err == nil || !strings.HasPrefix(err.Error(), "a.txt") ||
			strings.Contains(err.Error(), "MDEy") {
			t.Errorf("%q: %v, want an error that names the file and shows nothing of it", text, err)
		}
	}
}
