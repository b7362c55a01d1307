package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/keys"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/peerpb"
)

// guarded configures TLS between nodes and the encryption of gossip, and creates the service that changes keys.
func (s *Server) guarded(p *peer.Config, c *cluster.Config) error {
	*p = s.Locks.peers(*p)
	c.GossipKeyring = s.Locks.keyring()
	s.keys = keys.New(keys.Config{
		Keyring: c.GossipKeyring, Self: ring.Member(s.Settings.Name), Members: s.keyMembers,
		NeedsProof: s.Locks.mesh == nil && !s.Settings.Guards.OpenKeys,
		Ask: func(ctx context.Context, m keys.Member, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			return s.peers.Keys(ctx, m.ID, m.Peer, r)
		},
	})
	p.Keys = s.keys.Answer
	if s.Locks.secret == nil {
		return nil
	}
	return s.Locks.secret.Apply(c, p) // after keys.New, because "noria keys" must not change derived keys
}

// warnOfKeys logs a warning if strangers can change the keys of gossip, or read new ones.
func (s *Server) warnOfKeys() {
	const way = "set --peer-ca, --peer-cert and --peer-key"
	switch g := &s.Settings.Guards; {
	case g.Keyring == "" || g.Peer.CA != "" || g.SecretFile != "" && !g.RollsOutSecret():
	case g.OpenKeys:
		s.log.Warn("anyone who can reach --peer can change the gossip keys and join: "+way, "peer", s.Settings.Listen[settings.PortPeer])
	case s.Settings.Listen.Beyond()[settings.PortPeer] != "":
		s.log.Warn("noria keys sends new gossip keys to --peer unencrypted: "+way, "peer", s.Settings.Listen[settings.PortPeer])
	}
}

// keyMembers returns the members that take part in a change of keys, and those that are missing.
func (s *Server) keyMembers() (all []keys.Member, missing []ring.Member) {
	for _, m := range s.Node.Status().Members {
		all = append(all, keys.Member{ID: m.ID, Peer: m.Peer})
	}
	return all, s.Node.Missing()
}

// maxKeyRequest is the maximum size of a request about keys, in bytes.
const maxKeyRequest = 4 << 10

// serveKeys lists or changes the keys of gossip.
func (s *Server) serveKeys(w http.ResponseWriter, r *http.Request) {
	var q keys.Request
	if err := readRequest(w, r, maxKeyRequest, &q); err != nil { // the error may quote a key, so it is not shown
		http.Error(w, "bad request: expected a JSON object with action, key, id and force", http.StatusBadRequest)
		return
	}
	result, err := s.keys.Do(context.WithoutCancel(r.Context()), q) // the change goes on even if the client disconnects
	if errors.Is(err, keys.ErrNoKeys) && s.Locks.secret != nil {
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
	writeAnswer(w, status, result)
}
