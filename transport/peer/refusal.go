package peer

import (
	"crypto/x509"
	"errors"
	"strings"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

var _ protocol.RefusalReporter = (*Transport)(nil)

// Refusals implements protocol.RefusalReporter. It returns the members for which the last attempt
// to open a stream was rejected, by either side, in the order of the calls of Peer.
func (t *Transport) Refusals() []protocol.Refusal {
	var all []protocol.Refusal
	seen := map[ring.Member]bool{}
	for _, l := range *t.links.Load() {
		err := l.refusal()
		if err == nil || seen[l.id] {
			continue
		}
		seen[l.id] = true
		all = append(all, refusalOf(l.id, err))
	}
	return all
}

// refusal returns the error of the last attempt to open a stream if it was rejected, and nil otherwise.
func (l *link) refusal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state != lost || !errors.Is(l.err, protocol.ErrPeerRefused) {
		return nil
	}
	return l.err
}

// refusedError marks a refusal by the peer, as opposed to one by this node.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// refusalOf converts err, which ended an attempt to open a stream to id, and finds out which side
// rejected.
func refusalOf(id ring.Member, err error) protocol.Refusal {
	why := strings.TrimPrefix(err.Error(), protocol.ErrPeerRefused.Error())
	why = strings.TrimPrefix(strings.TrimPrefix(why, " by this node"), ": ")
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, new(refusedError)), strings.Contains(why, "remote error: tls: "):
		return protocol.Refusal{ID: id, By: protocol.RefusedByMember, Why: "it rejects this node: " + why}
	case errors.As(err, &unknown):
		return protocol.Refusal{ID: id, By: protocol.RefusedByBoth, Why: "this node does not trust its certificate: " + why}
	}
	return protocol.Refusal{ID: id, By: protocol.RefusedByUs, Why: "this node rejects it: " + why}
}
