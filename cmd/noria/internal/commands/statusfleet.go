package commands

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/console"
)

// A fleetStatus is the status of one node. If its admin address is known, it also has the state of all members.
type fleetStatus struct {
	cluster.Status
	Fleet *console.State `json:"fleet,omitempty"`
}

// addEitherPort defines --node and --admin for a command that can ask the gRPC port, the admin port, or both. With
// --admin alone, c.node stays empty.
func (c *client) addEitherPort(s section) {
	c.addNodeFlag(s, defaultGRPC, func(ctx context.Context) error {
		if c.node == "" && c.admin != "" {
			return nil
		}
		return c.completeNode(ctx)
	})
	s.flags.Lookup("node").Annotations[inPlaceOf] = []string{"admin"}
	s.add("admin", "admin", "admin address `HOST:PORT` of the node to ask, instead of --node or with it; adds the members' versions, load and health", of(&c.admin, "address", "", remote))
}

// fleet returns the state of all members, from the admin port of the node with the status s.
func (c *client) fleet(ctx context.Context, s cluster.Status) (*console.State, error) {
	var state console.State
	if err := c.get(ctx, "/console/state?rates=1", &state); err != nil {
		return nil, err
	}
	if c.node != "" && state.Node != s.Node {
		return nil, usagef("--admin %s is of node %s, and --node %s of node %s: want addresses of one", c.admin, state.Node, c.node, s.Node)
	}
	state.Hot = nil // keys are shown only on request
	return &state, nil
}

// fleetText returns a function that prints the state of all members.
func fleetText(st *console.State) func(io.Writer) {
	return func(w io.Writer) {
		fmt.Fprintf(w, "\n%s: %s decisions a second, %s allowed, %s denied, %s degraded; %s of %s partitions held, %s moving\n", summary(st),
			perSecond(st.Rates.Sum()), perSecond(st.Rates.Allowed), perSecond(st.Rates.Denied), perSecond(st.Rates.Degraded),
			count(st.Partitions-st.Unheld), count(st.Partitions), count(st.Moving))
		rows := []string{row("MEMBER", "HEALTH", "HELD", "DECISIONS/S", "FOR PEERS", "KEYS", "UP", "VERSION", "")}
		for i := range st.Members {
			m := &st.Members[i]
			rows = append(rows, row(m.ID, healthText(m.Health), unlessGone(m, count(m.Held)), unlessGone(m, perSecond(m.Rates.Sum())), unlessGone(m, perSecond(m.Peers)),
				unlessGone(m, count(m.Keys)), unlessGone(m, lasting(m.Uptime.Round(time.Second))), orDash(m.Version), m.Why))
		}
		table(w, rows...)
	}
}

// orDash returns s, or a dash if s is empty.
func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
