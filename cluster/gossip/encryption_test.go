package gossip_test

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func withKeys(t *testing.T, plaintext gossip.Plaintext, keys ...[]byte) func(*gossip.Config) {
	t.Helper()
	keyring, err := gossip.NewRolloutKeyring(keys, plaintext)
	if err != nil {
		t.Fatal(err)
	}
	return func(c *gossip.Config) { c.Keyring = keyring }
}

// rolloutSteps returns the steps from plaintext to required encryption.
func rolloutSteps(t *testing.T) []func(*gossip.Config) {
	t.Helper()
	key := testKey(1)
	return []func(*gossip.Config){
		func(*gossip.Config) {}, withKeys(t, gossip.SendPlaintext, key), withKeys(t, gossip.AcceptPlaintext, key),
		withKeys(t, gossip.RejectPlaintext, key),
	}
}

// Nodes in adjacent rollout or rotation steps interoperate. Others get ErrSecret.
func TestAdjacentSteps(t *testing.T) {
	required := func(keys ...[]byte) func(*gossip.Config) { return withKeys(t, gossip.RejectPlaintext, keys...) }
	old, next := testKey(1), testKey(2)
	for name, steps := range map[string][]func(*gossip.Config){
		"rollout": rolloutSteps(t), "rotation": {required(old), required(old, next), required(next, old), required(next)},
	} {
		for pair := range len(steps) * len(steps) {
			from, to := pair/len(steps), pair%len(steps)
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				f.net.SetLoss(1) // only a TCP handshake can satisfy a probe
				a, b := f.start("a", "", steps[from]), f.start("b", "", steps[to])
				var expected error
				if max(from-to, to-from) > 1 {
					expected = gossip.ErrSecret
				}
				responded := a.Probe(t.Context(), b.Members()[0])
				if _, err := a.Join(t.Context(), []string{b.Addr()}); !errors.Is(err, expected) || responded != (expected == nil) {
					t.Errorf("%s step %d to step %d: Probe = %t, Join = %v; expected %v", name, from, to, responded, err, expected)
				}
			})
		}
	}
}

// respondWith sends response to each client of l, after the client's first bytes.
func respondWith(t *testing.T, l net.Listener, response []byte) {
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conn.Read(make([]byte, 4096))
			conn.Write(response)
			conn.Close()
		}
	}()
}

func TestForeignProgramIsNoSecretMismatch(t *testing.T) {
	for _, response := range []string{
		"", "HTTP/1.1 400 Bad Request\r\n\r\n", "\x15\x03\x03\x00\x02\x02\x32", "\nlogin: ", "\r\nlogin: ", "\x00\x00\x00\x04\x00",
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newTestCluster(t)
			l, err := f.net.Listen(f.net.Host() + ":7946")
			if err != nil {
				t.Fatal(err)
			}
			respondWith(t, l, []byte(response))
			for i, step := range rolloutSteps(t) {
				if err := f.start("a", "", step).Meet(t.Context(), l.Addr().String()); err == nil || errors.Is(err, gossip.ErrSecret) {
					t.Errorf("step %d, response %q: %v, expected an error other than ErrSecret", i, response, err)
				}
			}
		})
	}
}

func roundTrip(t *testing.T, addr string, request []byte) []byte {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.Write(request)
	response, _ := io.ReadAll(conn)
	return response
}

// A node that requires encryption ignores plaintext handshakes and survives a wrong version byte.
func TestUnauthenticatedInput(t *testing.T) {
	testtier.Realtime(t)
	required := withKeys(t, gossip.RejectPlaintext, testKey(1))
	longTimeouts := func(c *gossip.Config) { c.ProbeInterval, c.ProbeTimeout = time.Minute, 20*time.Second }
	node := startOnSocket(t, "a", required)
	request := fmt.Sprintf(`{"name":%q}`, gossip.NameOf("x", 1))
	for target, responds := range map[*gossip.Gossip]bool{node: false, startOnSocket(t, "open"): true} {
		if got := roundTrip(t, target.Addr(), append([]byte{250, 0, byte(len(request))}, request...)); (len(got) > 0) != responds {
			t.Errorf("a plaintext handshake gets %q; expected a response: %t", got, responds)
		}
	}
	block, _ := aes.NewCipher(testKey(1))
	box, _ := cipher.NewGCMWithRandomNonce(block)
	message := bytes.Repeat([]byte{0xff}, 32) // not valid as padding
	header := []byte{10, 0, 0, 0, byte(1 + len(message) + box.Overhead())}
	stream := box.Seal(append(bytes.Clone(header), 0), nil, message, header)
	t.Run("request", func(t *testing.T) {
		if got := roundTrip(t, node.Addr(), stream); !bytes.HasPrefix(got, header[:2]) {
			t.Errorf("response %q, expected an encrypted error", got)
		}
	})
	t.Run("response", func(t *testing.T) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		respondWith(t, l, stream)
		if err := node.Meet(t.Context(), l.Addr().String()); err == nil {
			t.Error("the join succeeded")
		}
	})
	t.Run("packet", func(t *testing.T) {
		conn, err := net.Dial("udp", node.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Write(box.Seal([]byte{0}, nil, message, nil))
		if !startOnSocket(t, "b", required, longTimeouts).Probe(t.Context(), node.Members()[0]) {
			t.Error("the node does not respond afterward")
		}
	})
}
