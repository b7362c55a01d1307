package gossip

import (
	"context"
	"fmt"
	"time"
)

// namesakeWait is how long a join waits for a member with the newcomer's ID. If it answers later, the two are in a Conflict.
const namesakeWait = 300 * time.Millisecond

// checkNewcomer returns an error that wraps ErrIDTaken if a newcomer joins with the ID of an older run that still answers. A
// newcomer is a node that knows no other. Both sides of a join call it, with the other side's members as peers. Without it, the
// newcomer would replace the living member in all sets until the newcomer has ended.
func (g *Gossip) checkNewcomer(ctx context.Context, w *wire, peers []Member) error {
	if !g.config.RefuseTakenID {
		return nil
	}
	if g.roster.metNobody() {
		self := Member{ID: g.config.ID, Boot: g.config.Boot, Gossip: w.addr()}
		if err := g.checkNamesakes(ctx, w, self, peers); err != nil {
			return err
		}
	}
	if len(peers) != 1 {
		return nil
	}
	return g.checkNamesakes(ctx, w, peers[0], g.Members())
}

// checkNamesakes returns an error that wraps ErrIDTaken if an older run of the newcomer is among the members, and answers.
func (g *Gossip) checkNamesakes(ctx context.Context, w *wire, newcomer Member, members []Member) error {
	ctx, cancel := context.WithTimeout(ctx, namesakeWait)
	defer cancel()
	for _, m := range members {
		if m.ID == newcomer.ID && m.Boot < newcomer.Boot && m.Gossip != newcomer.Gossip && g.isAnswering(ctx, w, m) {
			return fmt.Errorf("%w: %q is running at %s; every node needs a unique name", ErrIDTaken, m.ID, m.Gossip)
		}
	}
	return nil
}

// isAnswering reports whether the run m is this node, or introduces itself at its address.
func (g *Gossip) isAnswering(ctx context.Context, w *wire, m Member) bool {
	name := nameOf(m.ID, m.Boot)
	if name == g.roster.self {
		return true
	}
	who, err := g.requestIntroduction(ctx, w, m.Gossip)
	return err == nil && who.Name == name
}
