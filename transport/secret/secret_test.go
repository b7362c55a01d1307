package secret

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/peerpb"
)

const first, second = "0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210"

func mustDerive(t *testing.T, text, mode string) *Keys {
	t.Helper()
	keys, err := Derive(text, mode)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// Every release derives the same keys, and a separate one for each use. The values come from "openssl kdf".
func TestDerivedKeysAreStable(t *testing.T) {
	for use, expected := range map[string]string{
		gossipContext: "86e43e5ee9b92e22d702500032c04b5a8efce186b36fb494423e0c9adeb00833",
		serverContext: "ec0d31cac9423445ff033f14244246cd5de7bae97cf55bb1af09415244e9b5e2",
		clientContext: "36ca8caae398ca0f3d8f35a0050f4f842db7aab1511a1ad0ec71cb096cac1eba",
	} {
		if keys, err := deriveEach([]string{first}, use); err != nil || hex.EncodeToString(keys[0]) != expected {
			t.Errorf("%s: %x, %v; expected %s", use, keys, err, expected)
		}
	}
}

// An error names the mistake without quoting the input.
func TestInvalidSecrets(t *testing.T) {
	for _, c := range []struct{ text, mode, expected string }{
		{" \n", "", "blank"},
		{"# rotated in May\n" + first, "", "comments are not allowed"},
		{first + "\n#" + second, "", "comments are not allowed"},
		{first[:31] + "\n", "", "31 characters, expected at least 32"},
		{second + " " + first[:16], "", "secret 2 of 2 is too short"},
		{first + "\xff", "", "not text"},
		{first + "\uFFFD", "", "not text"},                               // malformed UTF-16
		{"\uFEFF" + first, "", "not text"},                               // a second byte order mark
		{strings.Join(strings.Split(first, ""), "\x00"), "", "not text"}, // UTF-16 without a mark
		{strings.Repeat(first+"\n", 17), "", "at most 16"},
		{second, first, "expected accept, use or require"},
	} {
		if _, err := Derive(c.text, c.mode); err == nil || !strings.Contains(err.Error(), c.expected) ||
			strings.Contains(err.Error(), first[:8]) {
			t.Errorf("Derive(%q, %q): %v, expected %q", c.text, c.mode, err, c.expected)
		}
	}
}

// A keyring or credentials of the user stay in force, and the secret protects the other port.
func TestApplyKeepsOwnSettings(t *testing.T) {
	keys, own := mustDerive(t, first, ""), mustDerive(t, second, "")
	ownKeyring, ownTLS := cluster.Config{GossipKeyring: own.gossip}, peer.Config{ServerCredentials: own.peers, ClientCredentials: own.peers}
	for name, c := range map[string]struct {
		node     cluster.Config
		peers    peer.Config
		expected *Keys // nil for an error
	}{
		"neither": {expected: keys},
		"keyring": {node: ownKeyring, expected: &Keys{own.gossip, keys.peers}},
		"TLS":     {peers: ownTLS, expected: &Keys{keys.gossip, own.peers}},
		"TLS mount": {
			peers: peer.Config{Mount: peer.NewMount(), ClientCredentials: own.peers}, expected: &Keys{keys.gossip, own.peers},
		},
		"both":            {node: ownKeyring, peers: ownTLS},
		"client TLS only": {peers: peer.Config{ClientCredentials: own.peers}},
		"plaintext mount": {peers: peer.Config{Mount: peer.NewMount(), TrustNetwork: true}},
	} {
		err := keys.Apply(&c.node, &c.peers)
		if (err != nil) != (c.expected == nil) {
			t.Errorf("%s: error %v", name, err)
		} else if err == nil && (c.node.GossipKeyring != c.expected.gossip || c.peers.ClientCredentials != c.expected.peers) {
			t.Errorf("%s: the wrong keys are in force", name)
		}
	}
}

// acceptAll is a node that accepts every peer.
type acceptAll struct{}

func (acceptAll) Hello(protocol.Hello) error             { return nil }
func (acceptAll) Handle(ring.Member, []protocol.Request) {}

// servePeer runs a transport on a new host of network.
func servePeer(t *testing.T, network *clustertest.Net, creds credentials.TransportCredentials) (*peer.Transport, protocol.Endpoint) {
	t.Helper()
	host := network.Host()
	listener, err := network.Listen(host + ":7947")
	if err != nil {
		t.Fatal(err)
	}
	transport, err := peer.New(peer.Config{
		Listener: listener, ServerCredentials: creds, ClientCredentials: creds,
		Dialer: func(ctx context.Context, addr string) (net.Conn, error) { return network.Dial(ctx, host, addr) },
		Keys: func(context.Context, *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			return &peerpb.KeysResponse{}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	addr, err := transport.Listen()
	if err != nil {
		t.Fatal(err)
	}
	go transport.Serve(t.Context(), protocol.Hello{ID: ring.Member(host)}, acceptAll{})
	t.Cleanup(func() { transport.Close() })
	return transport, protocol.Endpoint{ID: ring.Member(host), Addr: addr}
}

// tryPeerPort returns the result of each way to use the peer port of a node with the credentials server.
func tryPeerPort(t *testing.T, client, server credentials.TransportCredentials) map[string]error {
	t.Helper()
	ctx, network, errs := t.Context(), clustertest.NewNet(1), map[string]error{}
	caller, _ := servePeer(t, network, client)
	node, at := servePeer(t, network, server)
	_, target := servePeer(t, network, mustDerive(t, first+" "+second, Use).peers)
	node.Peer(target.ID, target.Addr)
	_, errs["greet"] = caller.Handshake(ctx, at.Addr)
	_, errs["stream"] = caller.Probe(ctx, at, protocol.Endpoint{})
	_, errs["relay"] = caller.Probe(ctx, target, at)
	conn, err := grpc.NewClient("passthrough:///"+at.Addr, grpc.WithTransportCredentials(client),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return network.Dial(ctx, network.Host(), addr)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, errs["keys"] = peerpb.NewPeerClient(conn).Keys(ctx, &peerpb.KeysRequest{})
	_, errs["gRPC stream"] = peerpb.NewPeerClient(conn).Talk(ctx)
	return errs
}

// Once the secret is required, nothing on the peer port works without it. No client falls back to plaintext.
func TestPeerPort(t *testing.T) {
	with := func(text, mode string) credentials.TransportCredentials { return mustDerive(t, text, mode).peers }
	plaintext, required := insecure.NewCredentials(), with(first, "")
	serverKey, err := newTLS([]string{first}, serverContext, serverContext)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		client, server credentials.TransportCredentials
		works          bool
	}{
		"same secret":           {required, with(" "+first+"\r\n", Require), true},
		"rotation":              {with(first+" "+second, ""), with(second+" "+first, ""), true},
		"plaintext to accept":   {plaintext, with(first, Accept), true},
		"accept to plaintext":   {with(first, Accept), plaintext, true},
		"accept to use":         {with(first, Accept), with(first, Use), true},
		"use to accept":         {with(first, Use), with(first, Accept), true},
		"use to require":        {with(first, Use), required, true},
		"use to plaintext":      {with(first, Use), plaintext, false},
		"use to another secret": {with(first, Use), with(second, Use), false},
		"plaintext to require":  {plaintext, required, false},
		"unknown client":        {with(second+" "+first, ""), required, false},
		"unknown server":        {required, with(second+" "+first, ""), false},
		"no client certificate": {credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}), required, false},
		"server key as client":  {serverKey, required, false},
	} {
		synctest.Test(t, func(t *testing.T) { // its clock is decades before the creation of the certificates
			for path, err := range tryPeerPort(t, c.client, c.server) {
				if (err == nil) != c.works {
					t.Errorf("%s, %s: %v; expected success: %t", name, path, err, c.works)
				}
			}
		})
	}
}

// Certificates never expire, and a wrong secret is named as the reason for a rejection.
func TestCertificatesIgnoreClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := mustDerive(t, first, "").peers
		time.Sleep(200 * 365 * 24 * time.Hour)
		for text, expected := range map[string]error{first: nil, second: errOtherSecret} {
			if err := tryPeerPort(t, own, mustDerive(t, text, "").peers)["stream"]; !errors.Is(err, expected) {
				t.Errorf("error %v, expected %v", err, expected)
			}
		}
	})
}

// A client generates no costly P-384 key unless the server asks for it, which takes a second round trip.
func TestKeyExchange(t *testing.T) {
	client, listener := mustDerive(t, first, "").peers, bufconn.Listen(1<<16)
	for curve, needsRetry := range map[tls.CurveID]bool{tls.X25519MLKEM768: false, tls.X25519: false, tls.CurveP384: true} {
		var dialing sync.WaitGroup
		dialing.Go(func() {
			if conn, err := listener.Dial(); err == nil {
				_, _, _ = client.ClientHandshake(t.Context(), "peer", conn) // the server ends it
			}
		})
		conn, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		server := tls.Server(conn, &tls.Config{
			CurvePreferences: []tls.CurveID{curve},
			GetCertificate:   func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.ErrUnsupported },
		})
		if err := server.Handshake(); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%v: the handshake failed before it needed a certificate: %v", curve, err)
		}
		if got := server.ConnectionState().HelloRetryRequest; got != needsRetry {
			t.Errorf("%v: the client sent a second hello: %t, expected %t", curve, got, needsRetry)
		}
		conn.Close()
		dialing.Wait()
	}
}
