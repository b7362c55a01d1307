package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/console"
)

// A fleetStatus is the status of one node. If its admin address is known, it also has the state of all members.
type fleetStatus struct {
	cluster.Status
	Fleet *console.State `json:"fleet,omitempty"`
}

// addEitherPort defines --node and --admin for a command that can ask the gRPC port, the admin port, or both. With
// --admin alone, c.node stays empty.
func (c *client) addEitherPort(s cli.Section) {
	c.addNodeFlag(s, defaultGRPC, func(ctx context.Context) error {
		if c.node == "" && c.admin != "" {
			return nil
		}
		return c.completeNode(ctx)
	})
	s.Flags.Lookup("node").Annotations[cli.InPlaceOf] = []string{"admin"}
	s.Add("admin", "admin", "admin address `HOST:PORT` of the node to ask, instead of --node or with it; adds the members' versions, load and health", cli.Of(&c.admin, "address", "", cli.Remote))
}

// fleet returns the state of all members, from the admin port of the node with the status s.
func (c *client) fleet(ctx context.Context, s cluster.Status) (*console.State, error) {
	var state console.State
	if err := c.get(ctx, "/console/state?rates=1", &state); err != nil {
		return nil, err
	}
	if c.node != "" && state.Node != s.Node {
		return nil, cli.Usagef("--admin %s is of node %s, and --node %s of node %s: want addresses of one", c.admin, state.Node, c.node, s.Node)
	}
	state.Hot = nil // keys are shown only on request
	return &state, nil
}

// fleetText returns a function that prints the state of all members.
func fleetText(st *console.State) func(io.Writer) {
	return func(w io.Writer) {
		fmt.Fprintf(w, "\n%s: %s decisions a second, %s allowed, %s denied, %s degraded; %s of %s partitions held, %s moving\n", summary(st),
			perSecond(st.Rates.Sum()), perSecond(st.Rates.Allowed), perSecond(st.Rates.Denied), perSecond(st.Rates.Degraded),
			cli.Count(st.Partitions-st.Unheld), cli.Count(st.Partitions), cli.Count(st.Moving))
		rows := []string{cli.Row("MEMBER", "HEALTH", "HELD", "DECISIONS/S", "FOR PEERS", "KEYS", "UP", "VERSION", "")}
		for i := range st.Members {
			m := &st.Members[i]
			rows = append(rows, cli.Row(m.ID, healthText(m.Health), unlessGone(m, cli.Count(m.Held)), unlessGone(m, perSecond(m.Rates.Sum())), unlessGone(m, perSecond(m.Peers)),
				unlessGone(m, cli.Count(m.Keys)), unlessGone(m, cli.Lasting(m.Uptime.Round(time.Second))), cmp.Or(m.Version, "-"), m.Why))
		}
		cli.Table(w, rows...)
	}
}
