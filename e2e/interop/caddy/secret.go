package noriacaddy

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/transport/noria"
	"github.com/noriahq/noria/transport/secret"
)

// minSecret is the minimum length of App.Secret, in bytes.
const minSecret = 32

var errSecretMismatch = errors.New("the peer has a different secret")

// checkSecret rejects an invalid secret, or a missing one that noria.Start would require. Unlike Start,
// it runs in "caddy validate" and on every reload, and names Caddy's options.
func (a *App) checkSecret() error {
	const generate = `generate one with "openssl rand -base64 32"`
	switch n := len(a.Secret); {
	case n >= minSecret:
		return applySecret(new(noria.Config), a.Secret, a.SecretMode)
	case n > 0:
		return fmt.Errorf("the secret is %d bytes, expected %d or more: %s", n, minSecret, generate)
	case a.SecretMode != "":
		return errors.New("secret_mode requires secret")
	case a.isExposed() && !a.Insecure:
		return errors.New("other machines could join this cluster and reset limits, because the node has no secret: " + generate +
			". If the cluster is already running, that would split it: set insecure first, " +
			"then add the secret in three rollouts, with secret_mode set to accept, use and require")
	}
	return nil
}

// isExposed reports whether other machines can reach the gossip or peer port.
func (a *App) isExposed() bool {
	gossip := a.Join
	if a.Gossip != "" {
		gossip = []string{a.Gossip}
	}
	return slices.ContainsFunc(gossip, isRemote) || a.Peer != "" && isRemote(a.Peer)
}

// isRemote reports whether an address or discovery source may be on another machine.
func isRemote(addr string) bool {
	host, _, _ := net.SplitHostPort(strings.TrimPrefix(addr, "dns://")) // empty for other sources
	ip, _ := netip.ParseAddr(host)
	return host != "localhost" && !ip.IsLoopback()
}

// applySecret derives a gossip encryption key and a mutual TLS key from text. mode is App.SecretMode.
func applySecret(c *noria.Config, text, mode string) error {
	gossipKey, err := hkdf.Key(sha256.New, []byte(text), nil, "noria caddy gossip", 32)
	if err != nil {
		return err
	}
	seed, err := hkdf.Key(sha256.New, []byte(text), nil, "noria caddy peer", ed25519.SeedSize)
	if err != nil {
		return err
	}
	private := ed25519.NewKeyFromSeed(seed)
	public := private.Public().(ed25519.PublicKey)
	certificate, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)},
		&x509.Certificate{}, public, private)
	if err != nil {
		return err
	}
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: private}},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // VerifyConnection compares the public key instead of a name
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) > 0 && public.Equal(s.PeerCertificates[0].PublicKey) {
				return nil
			}
			return errSecretMismatch
		},
	}
	keys, err := secret.New([][]byte{gossipKey}, credentials.NewTLS(config), credentials.NewTLS(config), mode)
	if err != nil {
		return err
	}
	return keys.Apply(&c.Node, &c.Peers)
}
