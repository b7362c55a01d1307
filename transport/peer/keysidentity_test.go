package peer

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// The request may contain a secret, so the name in the peer's greeting is not enough.
func TestGossipKeysAreSentOnlyToIdentifiedPeer(t *testing.T) {
	for certified, want := range map[ring.Member]error{"b": nil, "c": protocol.ErrPeerRefused} {
		t.Run(string(certified), func(t *testing.T) {
			var received atomic.Bool
			tr, err := New(Config{
				Listen: "127.0.0.1:0",
				Identify: func(_ credentials.AuthInfo, id ring.Member) error {
					if id != "" && id != certified {
						return errors.New("the certificate names another node")
					}
					return nil
				},
				Keys: func(context.Context, *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
					received.Store(true)
					return &peerpb.KeysResponse{}, nil
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			defer tr.Close()
			addr, err := tr.Listen()
			if err != nil {
				t.Fatal(err)
			}
			served := make(chan error, 1)
			go func() { served <- tr.Serve(t.Context(), protocol.Hello{ID: "b"}, nil) }()
			t.Cleanup(func() { <-served })
			if _, err := tr.Keys(t.Context(), "b", addr, &peerpb.KeysRequest{}); !errors.Is(err, want) || received.Load() != (want == nil) {
				t.Errorf("Keys = %v, want %v; the request arrived: %t", err, want, received.Load())
			}
		})
	}
}
