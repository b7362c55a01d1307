package listener

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
)

// Keep-alive clients are served until a response closes their connection.
func TestStopLosesNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		network.SetLatency(time.Millisecond) // lets a request race with the close
		l, err := network.Listen("10.0.0.1:80")
		if err != nil {
			t.Fatal(err)
		}
		d := ForHTTP(&http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNoContent)
		})})
		go func() { _ = d.Serve(l) }()
		var clients sync.WaitGroup
		for i := range 16 {
			clients.Go(func() {
				connections := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
					return network.Dial(ctx, "10.0.0.2", addr)
				}}
				defer connections.CloseIdleConnections()
				for isClosed := false; !isClosed; time.Sleep(time.Duration(i) * time.Millisecond / 4) {
					resp, err := (&http.Client{Transport: connections}).Post("http://10.0.0.1:80", "text/plain",
						strings.NewReader("a body"))
					if err != nil {
						t.Errorf("no response closed the connection before this: %v", err)
						return
					}
					_ = resp.Body.Close()
					isClosed = resp.Close
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		d.Stop(t.Context())
		clients.Wait()
	})
}
