package commands

import (
	"context"
	"errors"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/keys"
	"github.com/noriahq/noria/transport/peer"
	"github.com/noriahq/noria/transport/peerpb"
)

// guarded configures TLS between nodes and the encryption of gossip, and creates the service that changes keys.
func (s *server) guarded(p *peer.Config, c *cluster.Config) {
	*p = s.locks.peers(*p)
	c.GossipKeyring = s.locks.keyring()
	s.keys = keys.New(keys.Config{
		Keyring: c.GossipKeyring, Self: ring.Member(s.settings.name), Members: s.keyMembers,
		NeedsProof: s.locks.mesh == nil && !s.settings.guards.openKeys,
		Ask: func(ctx context.Context, m keys.Member, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			return s.peers.Keys(ctx, m.ID, m.Peer, r)
		},
	})
	p.Keys = s.keys.Answer
}

// warnOfKeys logs a warning if strangers can change the keys of gossip, or read new ones.
func (s *server) warnOfKeys() {
	const way = "want --peer-ca, --peer-cert and --peer-key"
	switch g := &s.settings.guards; {
	case g.keyring == "" || g.peer.ca != "":
	case g.openKeys:
		s.log.Warn("everybody who reaches --peer can change the keys of gossip, and join: "+way, "peer", s.settings.listen[portPeer])
	case s.settings.listen.beyond()[portPeer] != "":
		s.log.Warn("noria keys sends new keys of gossip to --peer unencrypted, where others may read them: "+way, "peer", s.settings.listen[portPeer])
	}
}

// keyMembers returns the members that take part in a change of keys, and those that are missing.
func (s *server) keyMembers() (all []keys.Member, missing []ring.Member) {
	for _, m := range s.node.Status().Members {
		all = append(all, keys.Member{ID: m.ID, Peer: m.Peer})
	}
	return all, s.node.Missing()
}

// maxKeyRequest is the maximum size of a request about keys, in bytes.
const maxKeyRequest = 4 << 10

// serveKeys lists or changes the keys of gossip.
func (s *server) serveKeys(w http.ResponseWriter, r *http.Request) {
	var q keys.Request
	if err := readRequest(w, r, maxKeyRequest, &q); err != nil { // the error may quote a key, so it is not shown
		http.Error(w, "bad request: want a JSON object with action, key, id and force", http.StatusBadRequest)
		return
	}
	result, err := s.keys.Do(context.WithoutCancel(r.Context()), q) // the change goes on even if the client disconnects
	switch {
	case err != nil:
		s.log.Warn("gossip keys not changed at all members", "node", s.settings.name, "members", len(result.Members), "err", err)
	case q.Action != "list":
		s.log.Info("gossip keys changed", "node", s.settings.name, "members", len(result.Members))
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
