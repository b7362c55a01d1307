package peer

import (
	"crypto/x509"
	"errors"
	"strings"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

var _ protocol.RefusalReporter = (*Transport)(nil)

// Refusals implements protocol.RefusalReporter. It lists the members whose last stream was rejected
// by either side, in the order of Peer calls.
func (t *Transport) Refusals() []protocol.Refusal {
	var all []protocol.Refusal
	seen := map[ring.Member]bool{}
	for _, l := range *t.links.Load() {
		err := l.rejection()
		if err == nil || seen[l.id] {
			continue
		}
		seen[l.id] = true
		all = append(all, classifyRejection(l.id, err))
	}
	return all
}

// rejection returns the last connection error if it was a rejection.
func (l *link) rejection() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state != lost || !errors.Is(l.err, protocol.ErrPeerRefused) {
		return nil
	}
	return l.err
}

type remoteRejection struct{ error }

func (e remoteRejection) Unwrap() error { return e.error }

// classifyRejection determines which side rejected the stream.
func classifyRejection(id ring.Member, err error) protocol.Refusal {
	why := strings.TrimPrefix(err.Error(), protocol.ErrPeerRefused.Error())
	why = strings.TrimPrefix(strings.TrimPrefix(why, " by this node"), ": ")
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, new(remoteRejection)), strings.Contains(why, "remote error: tls: "):
		return protocol.Refusal{ID: id, By: protocol.RefusedByMember, Reason: "it rejects this node: " + why}
	case errors.As(err, &unknown):
		return protocol.Refusal{ID: id, By: protocol.RefusedByBoth, Reason: "this node does not trust its certificate: " + why}
	}
	return protocol.Refusal{ID: id, By: protocol.RefusedByUs, Reason: "this node rejects it: " + why}
}
