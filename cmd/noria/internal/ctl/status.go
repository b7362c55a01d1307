package ctl

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/noriapb"
)

// NewStatus returns the status command.
func NewStatus(p *cli.Process) *cobra.Command {
	var c Client
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show node and cluster status",
		Example: `  noria status
  noria status --secure secure
  noria status --admin 127.0.0.1:8082
  noria status --node 127.0.0.1:8091 --output json`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := c.status(cmd.Context())
			if err != nil {
				return err
			}
			all := statusOutput{Status: s}
			if c.Admin != "" {
				if all.Cluster, err = c.clusterState(cmd.Context(), s); err != nil {
					return err
				}
			}
			return c.Out.Print(p.Stdout, all, func(w io.Writer) {
				statusText(p.Colorizer(p.Stdout), s)(w)
				if all.Cluster != nil {
					clusterText(all.Cluster)(w)
				}
			})
		},
	}
	c.addEitherPort(c.addCommon(cmd))
	return cmd
}

// status uses the admin port if that is the only address given.
func (c *Client) status(ctx context.Context) (s cluster.Status, err error) {
	if c.Node == "" {
		err = c.Get(ctx, "/status", &s)
		return s, err
	}
	err = c.CallGRPC(ctx, func(ctx context.Context, node noriapb.NoriaClient) error {
		r, err := node.Status(ctx, &noriapb.StatusRequest{})
		s = statusOf(r)
		return err
	})
	return s, err
}

// statusOf converts r to the type that the admin port returns.
func statusOf(r *noriapb.StatusResponse) cluster.Status {
	s := cluster.Status{
		Node: ring.Member(r.GetNode()), Role: cluster.Role(r.GetRole()), Ready: r.GetReady(), Label: r.GetLabel(),
		Epoch: r.GetEpoch(), Ring: r.GetRing(),
		Partitions: int(r.GetPartitions()), Keys: int(r.GetKeys()), Evicted: r.GetEvicted(), Degraded: r.GetDegraded(),
		Policy: r.GetPolicy(), Policies: int(r.GetPolicies()), Reservations: int(r.GetReservations()),
		Uptime: time.Duration(r.GetUptimeNs()), Outage: time.Duration(r.GetOutageNs()), Holders: int(r.GetHolders()),
		Members:  []cluster.MemberStatus{},
		Warnings: r.GetWarnings(), Problems: r.GetProblems(), Admin: r.GetAdmin(), QuotasDropped: r.GetQuotasDropped(),
		QuotasRefused: r.GetQuotasRefused(),
	}
	if c := r.GetCertificate(); c != nil {
		s.Certificate = &cluster.CertificateStatus{Setting: c.GetSetting(), Ends: time.Unix(c.GetEnds(), 0).UTC(), Urgent: c.GetUrgent()}
	}
	for _, m := range r.GetMembers() {
		s.Members = append(s.Members, cluster.MemberStatus{
			ID: ring.Member(m.GetId()), Role: cluster.Role(m.GetRole()), Peer: m.GetPeer(), Gossip: m.GetGossip(),
			Partitions: int(m.GetPartitions()), Self: m.GetSelf(),
			Policy: m.GetPolicy(), Refusal: m.GetRefusal(),
		})
	}
	return s
}

func statusText(c cli.Colorizer, s cluster.Status) func(io.Writer) {
	return func(w io.Writer) {
		problem, fix := s.DiagnoseOutage()
		fmt.Fprintln(w, headline(c, s))
		if problem != "" {
			fmt.Fprintf(w, "%s\n  fix: %s\n", c.Yellow("degraded: "+cli.Printable(problem)), cli.Printable(fix))
			if s.State != nil && len(s.Members) > 1 {
				fmt.Fprintln(w, "  a holder that returned without its disk does not count toward quorum until the others admit it")
			}
		}
		if s.QuotasDropped+s.QuotasRefused > 0 {
			fmt.Fprintln(w, c.Yellow(fmt.Sprintf("key capacity reached: spend was dropped for %s keys, and %s requests for new keys were rejected; raise --max-keys",
				cli.Count(s.QuotasDropped), cli.Count(s.QuotasRefused))))
		}
		for _, line := range s.Problems {
			fmt.Fprintln(w, "  "+c.Yellow(cli.Printable(line)))
		}
		for _, line := range s.Warnings {
			fmt.Fprintln(w, c.Yellow(cli.Printable(strings.TrimSuffix(line, "; "+fix)))) // the fix is shown above
		}
		about := []string{
			cli.Row("  role", s.Role),
			cli.Row("  epoch", s.Epoch),
			cli.Row("  ring", s.Ring),
			cli.Row("  policy", policyText(c, s)),
			cli.Row("  partitions", partitionsText(s, s.Partitions)),
			cli.Row("  keys", cli.Count(s.Keys)),
			cli.Row("  reserved", cli.Count(s.Reservations)),
			cli.Row("  evicted", cli.Count(s.Evicted)),
			cli.Row("  degraded", cli.Count(s.Degraded)),
		}
		if s.Certificate != nil {
			about = append(about, cli.Row("  certificate", certificateText(c, s.Certificate, time.Now())))
		}
		cli.Table(w, about...)
		rows := []string{cli.Row("MEMBER", "ROLE", "PEER", "GOSSIP", "PARTITIONS", "POLICY", "")}
		for _, m := range s.Members {
			note := ""
			switch {
			case m.Self:
				note = "(this node)"
			case m.Refusal != "":
				note = c.Yellow("cannot be reached: " + cli.Printable(m.Refusal))
			case m.Policy != s.Policy:
				note = c.Yellow("different policy")
			}
			rows = append(rows, cli.Row(m.ID, m.Role, m.Peer, m.Gossip, partitionsText(s, m.Partitions), cmp.Or(m.Policy, "none"), note))
		}
		fmt.Fprintln(w)
		cli.Table(w, rows...)
	}
}

func headline(c cli.Colorizer, s cluster.Status) string {
	name, up := c.Bold(string(s.Node)), cli.FormatDuration(s.Uptime)
	ready, colorize := "ready", c.Green
	if !s.Ready {
		ready, colorize = "not ready", c.Yellow
	}
	switch {
	case s.Outage > 0:
		return fmt.Sprintf("%s %s in %q (%s, up %s)", name, c.Red("has no quorum"), s.Label, ready, up)
	case len(s.Members) == 0:
		return fmt.Sprintf("%s %s, not a member of %q, up %s", name, colorize(ready), s.Label, up)
	}
	return fmt.Sprintf("%s %s, one of %d in %q, up %s", name, colorize(ready), len(s.Members), s.Label, up)
}

// partitionsText shows no count without a quorum, because the node then holds none of the
// partitions that its ring assigns to it.
func partitionsText(s cluster.Status, count int) string {
	if s.Outage > 0 {
		return "-"
	}
	return cli.Count(count)
}

func certificateText(c cli.Colorizer, next *cluster.CertificateStatus, now time.Time) string {
	name := next.Setting
	if !strings.HasPrefix(name, "routes.") {
		name = "--" + name
	}
	day := next.Ends.UTC().Format(time.DateOnly)
	switch {
	case !now.Before(next.Ends):
		return c.Yellow(fmt.Sprintf("%s expired on %s: renew it", cli.Printable(name), day))
	case next.Urgent:
		return c.Yellow(fmt.Sprintf("%s expires in %s, on %s: renew it",
			cli.Printable(name), cli.FormatDuration(next.Ends.Sub(now).Round(time.Minute)), day))
	}
	return fmt.Sprintf("%s expires next, on %s", cli.Printable(name), day)
}

func policyText(c cli.Colorizer, s cluster.Status) string {
	if s.Policies > 1 {
		return cmp.Or(s.Policy, "none") + ", " + c.Yellow(fmt.Sprintf("but members use %d different policies", s.Policies))
	}
	return cmp.Or(s.Policy, "none")
}

// A statusOutput includes the state of all members if the admin address is known.
type statusOutput struct {
	cluster.Status
	Cluster *console.State `json:"fleet,omitempty"`
}

// addEitherPort defines --node and --admin. With --admin alone, c.Node stays empty.
func (c *Client) addEitherPort(s cli.Section) {
	c.addNodeFlag(s, DefaultGRPC, func(ctx context.Context) error {
		if c.Node == "" && c.Admin != "" {
			return nil
		}
		return c.resolveNode(ctx)
	})
	s.Flags.Lookup("node").Annotations[cli.InPlaceOf] = []string{"admin"}
	s.Add("admin", "admin", "the node's admin `HOST:PORT[/PREFIX]`, with or instead of --node; adds member versions, load and health",
		cli.Of(&c.Admin, "address", "", parseAdmin))
}

// clusterState fetches the state of all members from the node that reported s.
func (c *Client) clusterState(ctx context.Context, s cluster.Status) (*console.State, error) {
	var state console.State
	if err := c.Get(ctx, "/console/state?rates=1", &state); err != nil {
		return nil, err
	}
	if c.Node != "" && state.Node != s.Node {
		return nil, cli.Usagef("--admin %s belongs to node %s, but --node %s to node %s: both must address the same node",
			c.Admin, state.Node, c.Node, s.Node)
	}
	state.Hot = nil // keys are shown only on request
	return &state, nil
}

func clusterText(st *console.State) func(io.Writer) {
	return func(w io.Writer) {
		fmt.Fprintf(w, "\n%s: %s decisions per second, %s allowed, %s denied, %s degraded", summary(st),
			perSecond(st.Rates.Sum()), perSecond(st.Rates.Allowed), perSecond(st.Rates.Denied), perSecond(st.Rates.Degraded))
		if st.Outage == nil {
			fmt.Fprintf(w, "; %s of %s partitions assigned, %s moving",
				cli.Count(st.Partitions-st.Unheld), cli.Count(st.Partitions), cli.Count(st.Moving))
		}
		fmt.Fprintln(w)
		rows := []string{cli.Row("MEMBER", "HEALTH", "PARTITIONS", "DECISIONS/S", "FORWARDED/S", "KEYS", "UP", "VERSION", "")}
		for i := range st.Members {
			m := &st.Members[i]
			rows = append(rows, cli.Row(m.ID, healthText(m.Health), unlessGone(m, cli.Count(m.Held)),
				unlessGone(m, perSecond(m.Rates.Sum())), unlessGone(m, perSecond(m.Peers)),
				unlessGone(m, cli.Count(m.Keys)), unlessGone(m, cli.FormatDuration(m.Uptime.Round(time.Second))),
				cmp.Or(m.Version, "-"), cli.Printable(m.Why)))
		}
		cli.Table(w, rows...)
	}
}
