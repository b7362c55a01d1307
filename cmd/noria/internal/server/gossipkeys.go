package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/admin/keys"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/peerpb"
)

// securePeers configures peer TLS and gossip encryption, and creates the key service.
func (s *Server) securePeers(p *peer.Config, c *cluster.Config) error {
	*p = s.Guards.withPeerTLS(*p)
	c.GossipKeyring = s.Guards.keyring()
	s.keys = keys.New(keys.Config{
		Keyring: c.GossipKeyring, Self: ring.Member(s.Settings.Name), Members: s.keyMembers,
		NeedsProof: s.Guards.mesh == nil,
		Ask: func(ctx context.Context, m keys.Member, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			return s.peers.Keys(ctx, m.ID, m.Peer, r)
		},
	})
	p.Keys = s.keys.Answer
	if s.Guards.secret == nil {
		return nil
	}
	return s.Guards.secret.Apply(c, p) // after keys.New, because "noria keys" must not change derived keys
}

// warnExposedKeys warns if non-members can read new gossip keys.
func (s *Server) warnExposedKeys() {
	g := &s.Settings.Guards
	isEncrypted := g.Peer.CA != "" || g.SecretFile != "" && !g.RollsOutSecret()
	if g.Keyring != "" && !isEncrypted && s.Settings.Listen.Exposed()[settings.PortPeer] != "" {
		s.log.Warn("noria keys sends new gossip keys to --peer unencrypted: set --peer-ca, --peer-cert and --peer-key",
			"peer", s.Settings.Listen[settings.PortPeer])
	}
}

func (s *Server) keyMembers() (all []keys.Member, missing []ring.Member) {
	for _, m := range s.Node.Status().Members {
		all = append(all, keys.Member{ID: m.ID, Peer: m.Peer})
	}
	return all, s.Node.Missing()
}

const maxKeyRequestBytes = 4 << 10

// serveKeys lists or changes gossip keys.
func (s *Server) serveKeys(w http.ResponseWriter, r *http.Request) {
	var q keys.Request
	if err := readRequest(w, r, maxKeyRequestBytes, &q); err != nil { // the error may quote a key, so it is not shown
		http.Error(w, "bad request: expected a JSON object with action, key, id and force", http.StatusBadRequest)
		return
	}
	result, err := s.keys.Do(context.WithoutCancel(r.Context()), q) // survives a client disconnect
	if errors.Is(err, keys.ErrNoKeys) && s.Guards.secret != nil {
		err = fmt.Errorf("%w: gossip keys derive from --secret-file; rotate them by editing that file", keys.ErrRequest)
	}
	switch {
	case err != nil:
		s.log.Warn("gossip key change failed on some members", "node", s.Settings.Name, "members", len(result.Members), "err", err)
	case q.Action != "list":
		s.log.Info("gossip keys changed", "node", s.Settings.Name, "members", len(result.Members))
	}
	status := http.StatusOK
	switch {
	case errors.Is(err, keys.ErrRequest), errors.Is(err, keys.ErrNoKeys):
		status = http.StatusBadRequest
	case errors.Is(err, keys.ErrMissing), errors.Is(err, keys.ErrBusy):
		status = http.StatusConflict
	case err != nil:
		status = http.StatusBadGateway
	}
	if err != nil {
		result.Error = err.Error()
	}
	writeJSON(w, status, result)
}
