package gateway_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/internal/admit/identity"
)

// newKeyedFixture returns a gateway that accepts sk-ann and sk-removed, and a function that removes the second.
func newKeyedFixture(t *testing.T, s *site, upstream string) (_ *fixture, removeKey func()) {
	t.Helper()
	const text = "identities: {keys: {file: %q}, anonymous: deny}\nroutes: {rpc: {upstreams: %s}}"
	path := keyFile(t)
	keys := fmt.Sprintf("keys: [{sha256: %s, id: ann}, {sha256: %s, id: ann}]", identity.HashKey("sk-ann"), identity.HashKey("sk-removed"))
	if err := os.WriteFile(path, []byte(keys), 0o600); err != nil {
		t.Fatal(err)
	}
	r := newFixture(t, fmt.Sprintf(text, path, upstream), nil, s.connect)
	return r, func() {
		if err := r.gateway.Use(parse(t, fmt.Sprintf(text, keyFile(t), upstream))); err != nil {
			t.Fatal(err)
		}
	}
}

// startKeyedCall starts a call, sends one message, and reads until the call ends with the error in ended.
func startKeyedCall(t *testing.T, conn *grpc.ClientConn, method, key string) (_ grpc.ClientStream, ended chan error) {
	t.Helper()
	ctx := metadata.AppendToOutgoingContext(t.Context(), "x-api-key", key)
	call, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/s/"+method)
	if err != nil {
		t.Fatal(err)
	}
	_ = call.SendMsg(new(wrapperspb.BytesValue)) // RecvMsg has the error
	ended = make(chan error, 1)
	go func() {
		var err error
		for err == nil {
			err = call.RecvMsg(new(wrapperspb.BytesValue))
		}
		ended <- err
	}()
	return call, ended
}

func wantUnauthenticated(t *testing.T, ended chan error) {
	t.Helper()
	select {
	case err := <-ended:
		if got := status.Convert(err); got.Code() != codes.Unauthenticated || !strings.Contains(got.Message(), "unknown API key") {
			t.Errorf("the call ends with %v, want UNAUTHENTICATED and the reason", err)
		}
	default:
		t.Error("the call outlives its key")
	}
}

// A gRPC stream survives a reload, but not the removal of its key, whether or not its upstream has responded.
func TestGRPCStreamEndsWithItsKey(t *testing.T) {
	for _, method := range []string{"Chat", "Upload"} {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				s.serveGRPC()
				r, removeKey := newKeyedFixture(t, s, "h2c://rpc")
				conn := r.grpc()
				kept, keptEnded := startKeyedCall(t, conn, method, "sk-ann")
				_, ended := startKeyedCall(t, conn, method, "sk-removed")
				time.Sleep(10*time.Second + time.Millisecond)
				if len(ended) > 0 {
					t.Fatalf("a call with a valid key ends with %v", <-ended)
				}
				removeKey()
				time.Sleep(3 * time.Second)
				wantUnauthenticated(t, ended)
				_ = kept.CloseSend()
				if err := <-keptEnded; err != io.EOF { //nolint:errorlint // never wrapped
					t.Errorf("the call with another key ends with %v, want OK", err)
				}
				if log := r.log.String(); strings.Count(log, "\n") != 1 || !strings.Contains(log, "gRPC call ended because its API key") {
					t.Errorf("the log has\n%swant one line about the key", log)
				}
			})
		})
	}
}

// A busy stream gets its status too, although the gateway is always in the middle of a message. An
// upstream that never completes its message cannot keep the call open.
func TestGRPCStreamEndsBetweenMessages(t *testing.T) {
	payload, _ := proto.Marshal(wrapperspb.Bytes(bytes.Repeat([]byte{'x'}, 100)))
	message := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(payload))), payload...)
	for _, pause := range []time.Duration{7 * time.Millisecond, 300 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(t)
			s.net.SetLatency(0) // as in serveGRPC
			var isCanceled atomic.Bool
			server := &http.Server{Protocols: plainProtocols(), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer isCanceled.Store(true)
				w.Header().Set("Content-Type", "application/grpc")
				for stream := bytes.NewReader(bytes.Repeat(message, 1000)); r.Context().Err() == nil; time.Sleep(pause) {
					_, _ = io.CopyN(w, stream, 6)
					_ = http.NewResponseController(w).Flush()
				}
			})}
			l, _ := s.listen("up")
			go server.Serve(l)
			defer server.Close()
			r, removeKey := newKeyedFixture(t, s, "h2c://up")
			_, ended := startKeyedCall(t, r.grpc(), "Watch", "sk-removed")
			time.Sleep(time.Second)
			removeKey()
			time.Sleep(3 * time.Second)
			if !isCanceled.Load() || len(ended) == 0 {
				t.Fatalf("with pauses of %v, the call outlives its key", pause)
			}
			if pause < 10*time.Millisecond {
				wantUnauthenticated(t, ended)
			}
		})
	}
}

// A gRPC Content-Type neither breaks an upgrade nor hides it from the watch.
func TestUpgradeWithGRPCContentTypeEndsWithItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.serve("up", upgradeUpstream(t, func(c io.ReadWriter) { _, _ = io.Copy(io.Discard, c) }))
		r, removeKey := newKeyedFixture(t, s, "http://up")
		res, err := r.client.Do(r.request("POST", "/", "",
			"X-Api-Key", "sk-removed", "Content-Type", "application/grpc", "Connection", "Upgrade", "Upgrade", "websocket"))
		if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("upgrade: %v, %v", res, err)
		}
		defer res.Body.Close()
		removeKey()
		timeout := time.AfterFunc(3*time.Second, func() { t.Error("the connection outlives its key"); res.Body.Close() })
		defer timeout.Stop()
		_, _ = io.Copy(io.Discard, res.Body)
	})
}
