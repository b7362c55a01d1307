package noria

import (
	"cmp"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
)

// A node that others could reach without a secret stops, and says how a running cluster gets one.
func TestExposedNodeWithoutSecretStops(t *testing.T) {
	advice := regexp.MustCompile(`set Config.Secret .* set Config.Insecure first, .*three rollouts, .*accept, use and require`)
	for _, c := range []Config{
		{Join: []string{"192.0.2.1:7946"}},
		{Join: []string{"127.0.0.1:7946", "file:///seeds"}},
		{Listen: ":0"},
		{Peers: peer.Config{Listen: "192.0.2.1:7947"}},
	} {
		c.Node.Ring.Partitions = -1 // so that no mistake in Start can open a port
		f, err := Start(t.Context(), c)
		if !errors.Is(err, ErrStopped) || !errors.Is(err, ErrConfig) || !advice.MatchString(err.Error()) {
			t.Errorf("Start with Join %q, Listen %q: %v, expected ErrStopped, ErrConfig and advice", c.Join, c.Listen, err)
		}
		f.Close()
	}
}

// peerTLS returns peer credentials whose server treats client certificates as auth says.
func peerTLS(t *testing.T, auth tls.ClientAuthType, curves ...tls.CurveID) peer.Config {
	t.Helper()
	ca, err := certs.NewAuthority("test", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := ca.Issue(time.Now(), time.Hour, "peer")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	pair.Certificate = slices.Repeat(pair.Certificate, 20) // a long chain takes several reads
	creds := credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: auth, CurvePreferences: curves})
	return peer.Config{ServerCredentials: creds, ClientCredentials: creds}
}

// altsCredentials stand in for a protocol whose handshake needs another service, so Start must not try one.
type altsCredentials struct {
	credentials.TransportCredentials
}

func (altsCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "alts"}
}

// Exactly the ports that other machines can use without credentials are rejected.
func TestExposedPorts(t *testing.T) {
	keyring, err := gossip.NewKeyring([][]byte{[]byte(oldSecret)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := clustertest.NewNet(1).Listen("10.0.0.1:7947")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	keyed, mutual := cluster.Config{GossipKeyring: keyring}, peerTLS(t, tls.RequireAndVerifyClientCert)
	identified := peerTLS(t, tls.VerifyClientCertIfGiven)
	identified.Identify = func(credentials.AuthInfo, ring.Member) error { return net.ErrClosed }
	mounted := peer.Config{Mount: peer.NewMount(), Listen: ":2", TrustNetwork: true}
	const (
		loopback, rollout = "127.0.0.1:1", "until Config.SecretMode is require"
		openGossip        = "unprotected gossip port :1: set Config.Secret"
		anonymousPeers    = "unprotected peer port :0: make Config.Peers.ServerCredentials require a client certificate"
	)
	for name, c := range map[string]struct {
		Config
		err, warning string
	}{
		"loopback":            {Config: Config{Listen: loopback, Peers: peer.Config{Listen: "[::1]:2"}}},
		"loopback rollout":    {Config: Config{Listen: loopback, Secret: oldSecret, SecretMode: "use"}},
		"secret":              {Config: Config{Secret: oldSecret}},
		"insecure":            {Config: Config{Insecure: true}},
		"accept":              {Config: Config{Secret: oldSecret, SecretMode: "accept", Insecure: true}, warning: rollout},
		"use":                 {Config: Config{Secret: oldSecret, SecretMode: "use"}, warning: rollout},
		"nothing":             {err: "unprotected gossip port :1 and peer port :0: set Config.Secret"},
		"only gossip exposed": {Config: Config{Peers: peer.Config{Listen: loopback}}, err: openGossip},
		"listener":            {Config: Config{Listen: loopback, Peers: peer.Config{Listener: listener}}, err: "unprotected peer port 10.0.0.1:7947"},

		"keyring and mTLS":     {Config: Config{Node: keyed, Peers: mutual}},
		"keyring and Identify": {Config: Config{Node: keyed, Peers: identified}},
		"keyring and other":    {Config: Config{Node: keyed, Peers: peer.Config{ServerCredentials: altsCredentials{insecure.NewCredentials()}}}},
		"keyring and Mount":    {Config: Config{Node: keyed, Peers: mounted}},
		"keyring alone":        {Config: Config{Node: keyed}, err: "unprotected peer port :0: set Config.Secret"},
		"mTLS alone":           {Config: Config{Peers: mutual}, err: openGossip},
		"Mount alone":          {Config: Config{Peers: mounted}, err: "or set Config.Node.GossipKeyring"},

		"TLS alone":             {Config: Config{Node: keyed, Peers: peerTLS(t, tls.NoClientCert)}, err: anonymousPeers},
		"TLS with a retry":      {Config: Config{Node: keyed, Peers: peerTLS(t, tls.NoClientCert, tls.CurveP256)}, err: anonymousPeers},
		"optional certificates": {Config: Config{Node: keyed, Peers: peerTLS(t, tls.VerifyClientCertIfGiven)}, err: anonymousPeers},
		"TLS overrides secret":  {Config: Config{Secret: oldSecret, Peers: peerTLS(t, tls.NoClientCert)}, err: anonymousPeers},
		"plaintext credentials": {Config: Config{Node: keyed, Peers: peer.Config{ServerCredentials: insecure.NewCredentials()}}, err: anonymousPeers},
	} {
		var log strings.Builder
		config, err := c.withSecret()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		host, port, _ := net.SplitHostPort(cmp.Or(c.Listen, ":1"))
		err = config.configAt(listenOption{host: host, port: port}, newLog(slog.New(slog.NewTextHandler(&log, nil)))).checkExposed()
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: %v, expected %q", name, err, c.err)
		}
		if !strings.Contains(log.String(), c.warning) || (log.Len() == 0) != (c.warning == "") {
			t.Errorf("%s: logged %q, expected %q", name, &log, c.warning)
		}
	}
}
