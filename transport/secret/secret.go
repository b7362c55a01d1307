// Package secret secures a cluster with one shared random value, from which it derives a gossip key
// and the keys for mutual TLS between peers. Services that call noria.Start set Config.Secret
// instead of importing this package.
//
// Every process that has the secret can act as any node. For per-node identities, use package certs.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package secret

import (
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/transport/peer"
)

// The modes, in the order in which a running plaintext cluster rolls them out. Nodes in adjacent steps work together.
const (
	Accept  = "accept"  // sends plaintext, and accepts both plaintext and encrypted traffic
	Use     = "use"     // sends encrypted traffic, and accepts both
	Require = "require" // sends and accepts only encrypted traffic
)

const (
	minLength    = 32 // characters of one value
	generateHint = `generate one with "openssl rand -hex 32"`
)

// The HKDF contexts are part of the wire protocol.
const (
	gossipContext = "noria v1 gossip"
	serverContext = "noria v1 peer server"
	clientContext = "noria v1 peer client"
)

// Keys are the keys derived from a secret. They do not retain the secret, and are safe for concurrent use.
type Keys struct {
	gossip *gossip.Keyring
	peers  *peerCredentials
}

// Derive returns the keys for text, which has 1 to 16 random values of at least 32 characters,
// separated by white space. None may start with #. A node uses the first value and accepts all. The
// mode is Accept, Use or Require; "" means Require. Errors quote neither argument.
func Derive(text, mode string) (*Keys, error) {
	values, err := splitValues(text)
	if err != nil {
		return nil, err
	}
	keys, gossipErr := deriveEach(values, gossipContext)
	server, serverErr := newTLS(values, serverContext, clientContext)
	client, clientErr := newTLS(values, clientContext, serverContext)
	if err := errors.Join(gossipErr, serverErr, clientErr); err != nil {
		return nil, err
	}
	return New(keys, server, client, mode)
}

// New is Derive for a program that derives its own gossip keys and mutual TLS credentials.
func New(gossipKeys [][]byte, server, client credentials.TransportCredentials, mode string) (*Keys, error) {
	mode = cmp.Or(mode, Require)
	plaintext, ok := map[string]gossip.Plaintext{
		Accept: gossip.SendPlaintext, Use: gossip.AcceptPlaintext, Require: gossip.RejectPlaintext,
	}[mode]
	if !ok {
		return nil, errors.New("unknown secret mode: expected accept, use or require")
	}
	keyring, err := gossip.NewRolloutKeyring(gossipKeys, plaintext)
	if err != nil {
		return nil, err
	}
	if mode == Accept {
		client = insecure.NewCredentials()
	}
	peers := &peerCredentials{TransportCredentials: server, client: client, acceptsPlaintext: mode != Require}
	return &Keys{gossip: keyring, peers: peers}, nil
}

func splitValues(text string) ([]string, error) {
	values := strings.Fields(text)
	switch {
	case len(values) == 0:
		return nil, errors.New("the secret is blank: " + generateHint)
	case strings.ContainsAny(text, "\x00\uFEFF\uFFFD"): // U+FFFD also matches invalid UTF-8
		return nil, errors.New("the secret is not text: save it as UTF-8, or " + generateHint)
	case slices.ContainsFunc(values, func(v string) bool { return v[0] == '#' }):
		return nil, errors.New("comments are not allowed in a secret, and no value may start with #: remove it, or " + generateHint)
	case len(values) > gossip.MaxKeys:
		return nil, fmt.Errorf("%d secrets: expected at most %d, separated by white space", len(values), gossip.MaxKeys)
	}
	for i, value := range values {
		if n := utf8.RuneCountInString(value); n < minLength {
			return nil, fmt.Errorf("secret %d of %d is too short: %d characters, expected at least %d; %s",
				i+1, len(values), n, minLength, generateHint)
		}
	}
	return values, nil
}

// deriveEach returns a 32-byte key for each value.
func deriveEach(values []string, context string) (keys [][]byte, err error) {
	keys = make([][]byte, len(values))
	for i, value := range values {
		if keys[i], err = hkdf.Key(sha256.New, []byte(value), nil, context, 32); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// Apply sets the gossip keyring of node and the credentials of peers. A keyring or credentials that
// are already set stay in force for their port, in every mode. Apply returns an error, and changes
// nothing, if the secret would protect neither port, or would leave peer connections unprotected.
func (k *Keys) Apply(node *cluster.Config, peers *peer.Config) error {
	hasOwnTLS := peers.ClientCredentials != nil
	switch {
	case peers.Mount != nil && !hasOwnTLS:
		return errors.New("a secret cannot protect the server of a Mount: remove Mount, or use that server's TLS with ClientCredentials and Identify")
	case peers.Mount == nil && hasOwnTLS != (peers.ServerCredentials != nil):
		return errors.New("only one of ServerCredentials and ClientCredentials is set: set both, or neither to use the secret")
	case hasOwnTLS && node.GossipKeyring != nil:
		return errors.New("the secret has no effect with both a GossipKeyring and peer credentials: remove one of the three")
	}
	node.GossipKeyring = cmp.Or(node.GossipKeyring, k.gossip)
	if !hasOwnTLS {
		peers.ServerCredentials, peers.ClientCredentials = k.peers, k.peers
	}
	return nil
}
