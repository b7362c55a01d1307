package listener

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
)

func TestStopDoesNotWaitForUnusedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNet(1)
		l, err := network.Listen("10.0.0.1:80")
		if err != nil {
			t.Fatal(err)
		}
		started := make(chan struct{})
		d := ForHTTP(&http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			close(started)
			time.Sleep(2 * time.Second)
		})})
		go func() { _ = d.Serve(l) }()
		for _, line := range []string{"", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"} {
			c, err := network.Dial(t.Context(), "10.0.0.2", "10.0.0.1:80")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Write([]byte(line)); err != nil {
				t.Fatal(err)
			}
		}
		<-started
		began := time.Now()
		d.Stop(context.Background())
		if took := time.Since(began); took < 1900*time.Millisecond || took > 3*time.Second {
			t.Errorf("a stop took %v, want the 2s of the in-flight request", took)
		}
	})
}
