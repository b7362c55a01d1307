package door

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// Clients that keep their connections alive lose no request when a server stops. Each request is answered until an answer closes
// the connection.
func TestStopLosesNoRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		network.SetLatency(time.Millisecond) // so that a request may be on its way when the server closes its connection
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
					answer, err := (&http.Client{Transport: connections}).Post("http://10.0.0.1:80", "text/plain", strings.NewReader("a body"))
					if err != nil {
						t.Errorf("no answer closed the connection before this: %v", err)
						return
					}
					_ = answer.Body.Close()
					isClosed = answer.Close
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		d.Stop(t.Context())
		clients.Wait()
	})
}
