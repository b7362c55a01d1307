package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A Presence is a member as one node knows it, alive or missing.
type Presence struct {
	ID     ring.Member   `json:"id"`
	Role   Role          `json:"role,omitempty"` // "" if the node has never seen the member itself
	Peer   string        `json:"peer,omitempty"`
	Gossip string        `json:"gossip,omitempty"`
	Domain string        `json:"domain,omitempty"` // failure domain; "" if none or missing
	Zone   string        `json:"zone,omitempty"`   // "" if unknown
	State  PresenceState `json:"state"`
	Since  time.Time     `json:"since,omitzero"` // when the node saw the member enter State
	Self   bool          `json:"self,omitempty"`
}

// A PresenceState is the state of a member, as one node sees it.
type PresenceState string

// The states of a Presence.
const (
	PresenceAlive   PresenceState = "alive"
	PresenceLeaving PresenceState = "leaving" // handing off its partitions
	PresenceMissing PresenceState = "missing" // disappeared without leaving; still counts toward the quorum
)

// Presences returns all members sorted by ID, including missing ones that count toward the quorum.
// It is empty before the node has joined.
func (n *Node) Presences() []Presence {
	defer n.guard.Catch(nil)
	v := n.peers.View()
	if v == nil {
		return nil
	}
	seen := n.membership.joiner.Known()
	var all []Presence
	for i, m := range v.Members {
		p := Presence{
			ID: m.ID, Role: roleOf(m.Member), Peer: m.Member.Peer, Gossip: m.Gossip, Domain: m.Domain, Zone: m.Zone,
			State: PresenceAlive, Since: seen[m.ID].Since, Self: i == v.Self,
		}
		if p.Self {
			p.Since = n.self.startTime()
		}
		if m.Draining {
			p.State = PresenceLeaving
		}
		all = append(all, p)
	}
	for _, inc := range n.driver.Absent() {
		p := Presence{ID: inc.ID, State: PresenceMissing, Since: time.Now().Add(-inc.For)}
		if m, ok := seen[inc.ID]; ok && m.IsGone {
			p.Peer, p.Gossip = m.Peer, m.Gossip
			if m.Boot != 0 {
				p.Role = RoleHolder
				if m.IsGateway {
					p.Role = RoleGateway
				}
			}
		}
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b Presence) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// Missing returns the members that disappeared from gossip without leaving in the last 24 hours;
// they may return. It is empty before Run has opened the ports.
func (n *Node) Missing() []ring.Member {
	defer n.guard.Catch(nil)
	g := n.self.openGossip()
	if g == nil {
		return nil
	}
	var ids []ring.Member
	for _, m := range g.View().Missing {
		ids = append(ids, m.ID)
	}
	return ids
}

// Errors of Forget.
var (
	ErrAlive      = protocol.ErrAlive      // stop the member instead
	ErrNotMissing = protocol.ErrNotMissing // it left, was forgotten, or never joined
	ErrUnsure     = protocol.ErrUnsure     // an operator must confirm that it is dead
)

// Forget removes missing members from the quorum: here immediately, and elsewhere about 100 ms
// later. Buckets that only they had are lost. A removed member that restarts rejoins normally.
//
// If one is alive behind a network partition, both sides admit the full limits. So Forget first
// probes their last addresses, for up to a second, and fails if one responds. Unless its host
// confirms that the process has exited, sure must be true.
//
// Errors wrap ErrAlive, ErrNotMissing, ErrUnsure or ErrNotReady, and remove no member.
func (n *Node) Forget(ctx context.Context, ids []ring.Member, sure bool) (err error) {
	defer n.guard.Catch(&err)
	v := n.peers.View()
	if v == nil {
		return fmt.Errorf("%w: %s", ErrNotReady, n.self.advise(advice.NoSeed))
	}
	missing := n.driver.Absent()
	for _, id := range ids {
		switch {
		case n.detector.IsIsolated(id):
			return fmt.Errorf("%w: %s responds to gossip, but its peer port is unreachable; repair that, or stop it first", ErrAlive, id)
		case v.Member(id) != nil:
			return fmt.Errorf("%w: %s; stop it instead, and it will hand off its state and leave", ErrAlive, id)
		case !slices.ContainsFunc(missing, func(r core.Incarnation) bool { return r.ID == id }):
			return fmt.Errorf("%w: %s", ErrNotMissing, id)
		}
	}
	unsure, err := n.membership.probeMissing(ctx, ids)
	if err != nil {
		return err
	}
	if len(unsure) > 0 && !sure {
		return fmt.Errorf("%w: %s", ErrUnsure, strings.Join(unsure, ", "))
	}
	n.membership.forgetMembers(ids)
	_, _ = n.Reports(ctx, func(ring.Member) ReportQuery { return ReportQuery{Forget: ids} }) // if this is lost, a member keeps probing for them
	n.self.log.Warn("members forgotten; buckets stored only on them are lost", "peer", ids)
	return nil
}

// forgetMembers is the local part of Forget. It ignores live members.
func (m *membership) forgetMembers(ids []ring.Member) {
	m.driver.Step(func(c *core.Core, now bucket.Instant) {
		for _, id := range ids {
			c.ForgetMember(now, id)
		}
	})
	g := m.self.openGossip()
	for _, id := range ids {
		m.joiner.Forget(id)
		if g != nil {
			g.Forget(id)
		}
	}
}

// probeMissing returns the members that may be alive, or ErrAlive if one responds.
func (m *membership) probeMissing(ctx context.Context, ids []ring.Member) (unsure []string, err error) {
	seen := m.joiner.Known()
	ctx, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	errs := make([]error, len(ids))
	var tasks sync.WaitGroup
	for i, id := range ids {
		last, ok := seen[id]
		if !ok {
			errs[i] = ErrUnsure
			continue
		}
		tasks.Go(func() {
			defer m.guard.Catch(&errs[i])
			h, err := m.self.config.Transport.Handshake(ctx, last.Peer)
			switch {
			case err == nil && h.ID == id && h.Label == m.self.config.Label:
				errs[i] = fmt.Errorf("%w: %s is responding at %s; stop it first, or wait until it has rejoined", ErrAlive, id, last.Peer)
			case !errors.Is(err, syscall.ECONNREFUSED):
				errs[i] = ErrUnsure
			}
		})
	}
	tasks.Wait()
	for i, err := range errs {
		switch {
		case errors.Is(err, ErrAlive):
			return nil, err
		case err != nil:
			unsure = append(unsure, string(ids[i]))
		}
	}
	return unsure, nil
}

// ForgetCommand returns the command that removes missing members from a cluster, quoted for a
// shell.
func ForgetCommand(ids []ring.Member) string {
	words := []string{"noria members forget"}
	for _, id := range ids {
		word := string(id)
		if strings.HasPrefix(word, "-") || strings.ContainsFunc(word, func(r rune) bool {
			return !strings.ContainsRune("-_.0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", r)
		}) {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}
