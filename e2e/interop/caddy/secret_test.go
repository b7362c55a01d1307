package noriacaddy

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/caddyserver/caddy/v2/caddyconfig/caddyfile"
	"google.golang.org/grpc/credentials"

	"github.com/noriahq/noria/transport/noria"
)

func handshake(t *testing.T, client, server credentials.TransportCredentials) (clientErr, serverErr error) {
	t.Helper()
	near, far := net.Pipe()
	ended := make(chan error)
	go func() {
		_, _, err := server.ServerHandshake(far)
		far.Close()
		ended <- err
	}()
	_, _, clientErr = client.ClientHandshake(t.Context(), "peer", near)
	if clientErr != nil {
		near.Close()
	} else {
		go func() { _, _ = io.Copy(io.Discard, near) }() // the server may write more, and a pipe has no buffer
	}
	return clientErr, <-ended
}

// Only nodes with the same secret accept each other, whichever of them connects.
func TestSecret(t *testing.T) {
	var a, b, other noria.Config
	for c, letter := range map[*noria.Config]string{&a: "a", &b: "a", &other: "b"} {
		if err := applySecret(c, strings.Repeat(letter, minSecret), ""); err != nil {
			t.Fatal(err)
		}
	}
	if client, server := handshake(t, a.Peers.ClientCredentials, b.Peers.ServerCredentials); client != nil || server != nil {
		t.Errorf("with one secret: %v, %v, want no errors", client, server)
	}
	if client, _ := handshake(t, a.Peers.ClientCredentials, other.Peers.ServerCredentials); !errors.Is(client, errSecretMismatch) {
		t.Errorf("a client at a server with another secret: %v, want %v", client, errSecretMismatch)
	}
	careless := credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})
	if _, server := handshake(t, careless, a.Peers.ServerCredentials); server == nil {
		t.Error("a server accepts a client without a certificate")
	}
	if got, want := a.Node.GossipKeyring.IDs()[0], b.Node.GossipKeyring.IDs()[0]; got != want || got == other.Node.GossipKeyring.IDs()[0] {
		t.Errorf("gossip keys are %s and %s: want equal keys for equal secrets, and different ones otherwise", got, want)
	}
}

// A node that other machines can reach needs a secret or an explicit opt-out.
func TestExposedNodeNeedsSecret(t *testing.T) {
	const remote, missing = "join 192.0.2.1:7946; ", "set insecure first, then add the secret in three rollouts"
	secret := "secret " + strings.Repeat("a", minSecret)
	for options, want := range map[string]string{
		"": "",
		"join 127.0.0.1:7946 [::1]:7946 dns://localhost:7946; peer localhost:7947": "",

		remote + "gossip 127.0.0.1:7946":         "",
		remote + secret:                          "",
		remote + secret + "; secret_mode accept": "",
		remote + "insecure":                      "",

		remote:                                 missing,
		"join 127.0.0.1:7946 dns://peers:7946": missing,
		"join srv://_gossip._tcp.peers":        missing,
		"join file:///seeds":                   missing,
		"gossip :7946":                         missing,
		"peer 192.0.2.1:7947":                  missing,

		remote + "insecure false":            "insecure takes no value",
		remote + "secret_mode accept":        "secret_mode requires secret",
		remote + secret + "; secret_mode on": "expected accept, use or require",
	} {
		var a App
		err := a.UnmarshalCaddyfile(caddyfile.NewTestDispenser("noria {\n" + strings.ReplaceAll(options, ";", "\n") + "\n}"))
		if err == nil {
			err = a.Validate()
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", options, err, want)
		}
	}
}
