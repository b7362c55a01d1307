package noria

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/secret"
)

// checkExposed returns an error if other machines could use a port of the node without credentials.
// It only warns during a rollout of the secret. c is a result of withSecret and configAt.
func (c Config) checkExposed() error {
	peerAddr := c.Peers.Listen
	if c.Peers.Listener != nil {
		peerAddr = c.Peers.Listener.Addr().String()
	}
	// A Mount is valid only with Identify or TrustNetwork.
	gossip, peers := isExposed(c.Node.Gossip), c.Peers.Mount == nil && isExposed(peerAddr)
	if c.Node.GossipTransport != nil || !gossip && !peers { // a simulated network, or loopback
		return nil
	}
	if c.SecretMode == secret.Accept || c.SecretMode == secret.Use {
		c.Node.Logger.Warn("processes without the secret can still join this cluster: continue the rollout until Config.SecretMode is require",
			"mode", c.SecretMode)
	}
	var open []string
	if gossip && c.Node.GossipKeyring == nil {
		open = append(open, "gossip port "+c.Node.Gossip)
	}
	if peers && !authenticates(c.Peers) {
		open = append(open, "peer port "+peerAddr)
	}
	if len(open) == 0 || c.Insecure {
		return nil
	}
	return fmt.Errorf("%w: other machines could join this cluster and reset limits through the unprotected %s: %s. "+
		"If the cluster is already running, that would split it: set Config.Insecure first, "+
		"then add the secret in three rollouts, with Config.SecretMode set to accept, use and require",
		ErrConfig, strings.Join(open, " and "), c.protectionAdvice())
}

// protectionAdvice accounts for the settings of c that override or exclude a Secret.
func (c Config) protectionAdvice() string {
	const setSecret = `set Config.Secret to the output of "openssl rand -hex 32"`
	switch {
	case c.Peers.Mount != nil && c.Peers.ClientCredentials == nil:
		return "replace Config.Peers.Mount with a peer port and " + setSecret + ", or set Config.Node.GossipKeyring"
	case c.Peers.ServerCredentials != nil && !authenticates(c.Peers):
		return "make Config.Peers.ServerCredentials require a client certificate, or remove Config.Peers' credentials and " + setSecret
	}
	return setSecret
}

// isExposed reports whether other machines can reach a listener at addr.
func isExposed(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && !isLoopback(host)
}

// authenticates reports whether a peer port with c rejects clients that have no credentials.
func authenticates(c peer.Config) bool {
	if c.ServerCredentials == nil {
		return false
	}
	if protocol := c.ServerCredentials.Info().SecurityProtocol; protocol != "tls" {
		return protocol != "insecure" // a trial handshake, as of ALTS, could use the network
	}
	return c.Identify != nil || !acceptsAnonymousTLS(c.ServerCredentials)
}

// acceptsAnonymousTLS reports whether server completes a handshake without a client certificate. It
// tries one in memory, because credentials do not reveal their tls.Config.
func acceptsAnonymousTLS(server credentials.TransportCredentials) bool {
	near, far := net.Pipe()
	defer far.Close()
	client := queuedConn{near, make(chan []byte, maxHandshakeWrites)}
	go func() {
		for p := range client.writes {
			_, _ = near.Write(p) // fails once the handshake has ended
		}
	}()
	go func() {
		defer near.Close()
		defer close(client.writes)
		config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}} //nolint:gosec // the server is this process
		_, _ = io.Copy(io.Discard, tls.Client(client, config))
	}()
	_, _, err := server.ServerHandshake(far)
	return err == nil
}

const maxHandshakeWrites = 16 // more than a TLS client makes

// A queuedConn queues its writes. On a bare net.Pipe, both ends of a handshake may block in Write.
type queuedConn struct {
	net.Conn
	writes chan []byte
}

// Write implements io.Writer.
func (c queuedConn) Write(p []byte) (int, error) {
	c.writes <- bytes.Clone(p)
	return len(p), nil
}
