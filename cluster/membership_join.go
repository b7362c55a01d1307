package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/advice"
	"github.com/noriahq/noria/cluster/internal/known"
	"github.com/noriahq/noria/cluster/internal/members"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/ring"
)

func (c Config) hasSeeds() bool { return len(c.Seeds) > 0 || c.FindSeeds != nil }

// hasFixedAddress reports whether others may know the node's gossip address from before a restart.
func (c Config) hasFixedAddress() bool {
	return !strings.HasSuffix(c.Gossip, ":0") || c.GossipAdvertise != "" || c.GossipTransport != nil
}

// mayBootstrap is false for a gateway, and for a restart with saved voters, which needs their quorum.
func (c Config) mayBootstrap() bool {
	if c.Role == RoleGateway || c.State == nil {
		return c.Role != RoleGateway
	}
	record, _ := c.State.Voters() // persist.OpenVoterFile reports the error
	return len(record) == 0
}

func newJoiner(n *Node) *members.Joiner {
	c := n.self.config
	return members.NewJoiner(members.JoinerConfig{
		Self: n.self.name, Label: c.Label, Seeds: c.Seeds, Alone: c.Alone, SkipRefusing: c.SkipRefusing,
		Known: c.membersFile(), Transport: c.Transport, MayBootstrap: c.mayBootstrap(),
		Log: n.self.log, AloneAfter: c.AloneAfter, CanFind: c.FindSeeds != nil, HasFixedAddress: c.hasFixedAddress(),
		SetLive: func(live []gossip.Member) {
			if g := n.self.openGossip(); g != nil {
				g.SetLive(live)
			}
		},
		MayRejoin: func(id ring.Member) bool {
			isLeavingGateway := n.self.leaving.Load() && n.self.isGateway() // a holder needs the others for its handoff
			return n.peers.View() != nil && !isLeavingGateway && !n.detector.IsIsolated(id)
		},
	})
}

// JoinErr returns the error of Run's last completed join attempt, or names the addresses that keep
// the node from bootstrapping a cluster. It is nil if the node has joined or bootstrapped one.
func (n *Node) JoinErr() error {
	if v := n.peers.View(); v != nil && len(v.Members) > 1 {
		return nil
	}
	return n.membership.joiner.Err()
}

func addJoinWarnings(s *Status, n *Node) {
	g, v := n.self.openGossip(), n.peers.View()
	if g == nil {
		return
	}
	if err := n.JoinErr(); err != nil && v == nil {
		s.JoinError = fmt.Sprintf("%v: %v", ErrNotReady, err)
		if errors.Is(err, ErrNoSeed) && !errors.Is(err, gossip.ErrSecret) {
			s.JoinError += "; " + n.self.advise(advice.NoSeed)
		}
		s.Warnings = append(s.Warnings, s.JoinError)
	}
	if err := g.SecretErr(); err != nil && v != nil && len(v.Members) == 1 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("this node is alone, and rejected a possible peer within the last minute: %v", err))
	}
	if other := g.OtherProgram(); other != "" {
		s.Warnings = append(s.Warnings,
			fmt.Sprintf("the programs %q and %q share this cluster; give each its own label", n.self.config.Program, other))
	}
}

// Join joins a cluster through the gossip addresses in seeds, once Run has opened the ports. It
// then waits up to a few seconds for all reachable members to adopt the new ring. Errors wrap
// ErrNoSeed if none responds, ErrMismatch, ErrNameTaken, or ctx's error.
func (n *Node) Join(ctx context.Context, seeds ...string) (err error) {
	defer n.guard.Catch(&err)
	select {
	case <-n.opened:
	case <-ctx.Done():
		return ctx.Err()
	}
	g := n.self.openGossip()
	if _, err := members.JoinSeeds(ctx, g, seeds); err != nil {
		return err
	}
	n.membership.joiner.SetJoined()
	met := g.Members()
	if err := wait.Poll(ctx, func() bool { v := n.peers.View(); return v != nil && v.HasAll(met) }); err != nil {
		return err
	}
	return n.readiness.awaitAgreement(ctx)
}

func (c Config) membersFile() *known.File {
	if c.MembersFile == "" {
		return nil
	}
	return known.New(c.MembersFile, c.Name, c.Label)
}
