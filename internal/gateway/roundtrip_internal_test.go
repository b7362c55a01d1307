package gateway

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
)

func TestSpareLanesAreBounded(t *testing.T) {
	var g generation
	for range 2 * maxSpareLanes {
		g.release(&lane{largeBodies: 1})
	}
	if len(g.spare) != maxSpareLanes {
		t.Errorf("%d lanes are kept after a burst of uploads, want %d", len(g.spare), maxSpareLanes)
	}
}

// Close keeps the connection of a complete response. It ends an incomplete one without delay.
func TestCloseAbortsOnlyIncompleteResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		l, err := network.Listen("10.0.0.1:80")
		if err != nil {
			t.Fatal(err)
		}
		disconnected := make(chan struct{}, 1)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, "text")
			if r.URL.Path == "/stalls" {
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
				disconnected <- struct{}{}
			}
		})}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
		dials := make(chan struct{}, 3)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			dials <- struct{}{}
			return network.Dial(ctx, "10.0.0.2", addr)
		}
		c := &hostConnections{maxAge: time.Minute, timeout: time.Minute, newLane: func(bool) *lane { return &lane{Transport: &http.Transport{DialContext: dial}} }}
		for _, path := range []string{"/", "/", "/stalls"} {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://10.0.0.1"+path, nil)
			res, err := c.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			read := make(chan error, 1)
			go func() {
				_, err := io.ReadAll(res.Body)
				read <- err
			}()
			synctest.Wait()
			_ = res.Body.Close()
			if err := <-read; path == "/" && err != nil || path == "/stalls" && !errors.Is(err, net.ErrClosed) {
				t.Errorf("reading %s ends with %v, want net.ErrClosed only if it stalls", path, err)
			}
		}
		synctest.Wait()
		if len(dials) != 1 || len(disconnected) != 1 {
			t.Errorf("%d connections and %d aborted responses, want one of each", len(dials), len(disconnected))
		}
	})
}
