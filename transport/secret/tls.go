package secret

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/internal/port/socket"
)

// handshakeRecord is the first byte from a TLS client. A plaintext peer begins with the "P" of the HTTP/2 preface.
const handshakeRecord = 22

var errOtherSecret = errors.New("it uses a cluster secret that this node does not have")

// peerCredentials secure both ends of peer connections. The mode alone determines whether a client
// uses TLS, so a failed handshake never leads to plaintext.
type peerCredentials struct {
	credentials.TransportCredentials // of the server
	client                           credentials.TransportCredentials
	acceptsPlaintext                 bool
}

// newTLS returns the credentials of one end of a connection. A certificate only carries a public
// key, which the other end pins, so clocks and host names play no part. The handshake proves
// possession of the private key.
func newTLS(values []string, ownContext, otherContext string) (credentials.TransportCredentials, error) {
	own, err := deriveEach(values[:1], ownContext)
	if err != nil {
		return nil, err
	}
	accepted, err := deriveEach(values, otherContext)
	if err != nil {
		return nil, err
	}
	key, template := ed25519.NewKeyFromSeed(own[0]), &x509.Certificate{SerialNumber: big.NewInt(1)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return credentials.NewTLS(&tls.Config{
		MinVersion:             tls.VersionTLS13,
		CurvePreferences:       socket.PeerKeyExchanges(),
		Certificates:           []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // VerifyConnection replaces the checks of chain, name and dates
		VerifyConnection:       pinKeys(accepted),
	}), nil
}

// pinKeys returns a check that the other end has the Ed25519 key of one of the seeds.
func pinKeys(seeds [][]byte) func(tls.ConnectionState) error {
	pinned := make([]ed25519.PublicKey, len(seeds))
	for i, seed := range seeds {
		pinned[i] = ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
	}
	return func(s tls.ConnectionState) error {
		for _, key := range pinned {
			if len(s.PeerCertificates) > 0 && key.Equal(s.PeerCertificates[0].PublicKey) {
				return nil
			}
		}
		return errOtherSecret
	}
}

// ClientHandshake implements credentials.TransportCredentials.
func (c *peerCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.client.ClientHandshake(ctx, authority, conn)
}

// ServerHandshake implements credentials.TransportCredentials. The server's deadline on conn bounds it.
func (c *peerCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if c.acceptsPlaintext {
		first := make([]byte, 1)
		if _, err := io.ReadFull(conn, first); err != nil {
			return nil, nil, err
		}
		conn = &peekedConn{conn, io.MultiReader(bytes.NewReader(first), conn)}
		if first[0] != handshakeRecord {
			return insecure.NewCredentials().ServerHandshake(conn)
		}
	}
	secured, auth, err := c.TransportCredentials.ServerHandshake(conn)
	if err != nil {
		return nil, nil, fmt.Errorf("verify the cluster secret: %w", err)
	}
	return secured, auth, nil
}

// Clone implements credentials.TransportCredentials.
func (c *peerCredentials) Clone() credentials.TransportCredentials {
	return &peerCredentials{c.TransportCredentials.Clone(), c.client.Clone(), c.acceptsPlaintext}
}

// A peekedConn is a connection whose first byte is read again.
type peekedConn struct {
	net.Conn
	reader io.Reader
}

func (c *peekedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }
