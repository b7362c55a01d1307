package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster/protocol"
)

// Only a connection that is closed promptly and without data is a hang-up. With TLS, that is not a
// rejected certificate.
func TestHangUp(t *testing.T) {
	for _, creds := range []credentials.TransportCredentials{
		insecure.NewCredentials(), credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13}),
	} {
		for name, tc := range map[string]struct {
			after    time.Duration
			data     string
			expected bool
		}{
			"dead backend":    {time.Millisecond, "", true},
			"connect timeout": {time.Second, "", false},
			"another program": {time.Millisecond, "SSH-2.0-other\r\n", false},
		} {
			t.Run(creds.Info().SecurityProtocol+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					tr := mustNew(t, Config{
						ClientCredentials: creds, ServerCredentials: creds,
						Dialer: func(context.Context, string) (net.Conn, error) {
							client, proxy := net.Pipe()
							go func() { _, _ = io.Copy(io.Discard, proxy) }()
							time.AfterFunc(tc.after, func() {
								_, _ = io.WriteString(proxy, tc.data)
								proxy.Close()
							})
							return client, nil
						},
					})
					defer tr.Close()
					_, err := tr.Handshake(t.Context(), "b:7947")
					if err == nil || errors.Is(err, protocol.ErrPeerHungUp) != tc.expected ||
						tc.data == "" && errors.Is(err, protocol.ErrPeerRefused) {
						t.Errorf("Greet returns %v; expected a hang-up: %t", err, tc.expected)
					}
				})
			})
		}
	}
}
