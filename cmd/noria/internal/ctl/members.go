package ctl

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/ring"
)

// NewMembers returns the members command.
func NewMembers(p *cli.Process) *cobra.Command {
	var c Client
	cmd := p.Group(&cobra.Command{
		Use:   "members",
		Short: "List members, or forget permanently lost ones",
		Long: `Lists the cluster members known to the node, including those that disappeared without leaving. A missing member still
counts toward the cluster size for quorum until it returns, is replaced or forgotten, or --forget-after elapses.`,
		Example: `  noria members
  noria members --output json
  noria members forget web-2 web-3`,
	})
	group := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return group(cmd, args)
		}
		var a clusteradmin.MembersAnswer
		if err := c.Get(cmd.Context(), adminapi.PathMembers, &a); err != nil {
			return err
		}
		return c.Out.Print(p.Stdout, a, membersText(p.Colorizer(p.Stdout), a))
	}
	c.AddAdmin(cmd)
	cmd.AddCommand(newMembersForget(p))
	return cmd
}

func membersText(c cli.Colorizer, a clusteradmin.MembersAnswer) func(io.Writer) {
	return func(w io.Writer) {
		head := cli.Row("MEMBER", "ROLE", "PEER", "GOSSIP", "STATE", "FOR")
		hasDomains := slices.ContainsFunc(a.Members, func(m cluster.Presence) bool { return m.Domain != "" })
		if hasDomains {
			head = cli.Row(head, "DOMAIN")
		}
		hasZones := slices.ContainsFunc(a.Members, func(m cluster.Presence) bool { return m.Zone != "" })
		if hasZones {
			head = cli.Row(head, "ZONE")
		}
		rows := []string{cli.Row(head, "")}
		var missing []ring.Member
		for _, m := range a.Members {
			state, self := string(m.State), ""
			if m.State == cluster.PresenceMissing {
				missing = append(missing, m.ID)
				state = c.Red(state)
			}
			if m.Self {
				self = "(this node)"
			}
			cells := cli.Row(m.ID, cmp.Or(string(m.Role), "-"), cmp.Or(m.Peer, "-"), cmp.Or(m.Gossip, "-"), state,
				cli.FormatDuration(time.Since(m.Since).Round(time.Second)))
			if hasDomains {
				cells = cli.Row(cells, cmp.Or(cli.Printable(m.Domain), "-"))
			}
			if hasZones {
				cells = cli.Row(cells, cmp.Or(cli.Printable(m.Zone), "-"))
			}
			rows = append(rows, cli.Row(cells, self))
		}
		cli.Table(w, rows...)
		if len(missing) > 0 {
			fmt.Fprintf(w, "\n%s\nIf they are permanently lost, run: %s\n", c.Yellow(missingText(a.Members)),
				cluster.ForgetCommand(missing))
		}
	}
}

const forgetStateWarning = `State held only by these members is lost: their keys restart with full buckets, or according to cold_start. If one is still
running behind a network partition, both sides admit their full limits (split brain).`

const forgetSpendWarning = `With --state, spend whose only copies were on these members becomes unknown; "noria status" shows how much.`

func newMembersForget(p *cli.Process) *cobra.Command {
	var (
		c   Client
		yes bool
	)
	cmd := &cobra.Command{
		Use:   "forget NAME...",
		Short: "Remove permanently lost members from the cluster",
		Long: `Treats missing members as having left, so that the others regain quorum. The node you contact informs the rest of the
cluster. Use this only for permanently lost hosts.

` + forgetStateWarning + "\n" + forgetSpendWarning + `

A member that responds is never forgotten. If no node can verify that a member is dead, the command prompts for confirmation
unless you pass --yes. A forgotten member can rejoin. Requires an admin token, if configured.`,
		Example: `  noria members forget web-2
  noria members forget web-2 web-3 --yes`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.ExactArgs("NAME")(cmd, args)
			}
			return forgetMembers(cmd.Context(), p, &c, args, yes)
		},
	}
	cli.Section{Flags: cmd.Flags(), Name: "members"}.Toggle("yes", "yes", "confirm that the members are gone, without prompting", &yes)
	c.AddAdmin(cmd)
	return cmd
}

// forgetMembers prompts if no node can verify that the members are dead, unless sure is set.
func forgetMembers(ctx context.Context, p *cli.Process, c *Client, names []string, sure bool) error {
	q := clusteradmin.ForgetRequest{Sure: sure}
	for _, name := range names {
		q.Names = append(q.Names, ring.Member(name))
	}
	a, err := c.forget(ctx, q)
	if err == nil && a.Unsure {
		fmt.Fprintf(p.Stderr, "%s\n%s\n%s\n", a.Error, forgetStateWarning, forgetSpendWarning)
		if !confirmed(p, "Forget "+strings.Join(names, ", ")+"? Type yes: ") {
			return &cli.Exit{
				Status: cli.StatusFailed, Err: errors.New("no member was forgotten; if you know that they are gone, add --yes"),
			}
		}
		q.Sure = true
		a, err = c.forget(ctx, q)
	}
	switch {
	case err != nil:
		return err
	case a.Error != "":
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New(a.Error)}
	}
	fmt.Fprintln(p.Stderr, forgetSpendWarning)
	return c.Out.Print(p.Stdout, a, func(w io.Writer) {
		fmt.Fprintf(w, "forgotten: %s\n", strings.Join(names, ", "))
	})
}

// confirmed reports whether the user types yes.
func confirmed(p *cli.Process, question string) bool {
	fmt.Fprint(p.Stderr, question)
	if p.Stdin == nil {
		return false
	}
	line, _ := bufio.NewReader(io.LimitReader(p.Stdin, 100)).ReadString('\n') // a read error just truncates the line
	return strings.EqualFold(strings.TrimSpace(line), "yes")
}

// forget may return a nil err with a.Error set.
func (c *Client) forget(ctx context.Context, q clusteradmin.ForgetRequest) (a clusteradmin.ForgetAnswer, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.post(ctx, adminapi.PathForget, q, func(err error) error { return cli.AdminUnreachable(c.Admin, err) })
	if err != nil {
		return a, err
	}
	if json.Unmarshal(res.body, &a) != nil || a.Error == "" && len(a.Forgotten) == 0 {
		return clusteradmin.ForgetAnswer{}, c.statusError(res)
	}
	return a, nil
}

// missingText counts missing members, and holders separately, because gateways do not count toward quorum.
func missingText(members []cluster.Presence) string {
	missing, holders, missingHolders := 0, 0, 0
	for _, m := range members {
		isMissing := m.State == cluster.PresenceMissing
		if isMissing {
			missing++
		}
		if m.Role == cluster.RoleGateway {
			continue
		}
		holders++
		if isMissing {
			missingHolders++
		}
	}
	text := fmt.Sprintf("%d of %d members are missing but still counted.", missing, len(members))
	if holders < len(members) {
		text += fmt.Sprintf(" They include %d of %d holders, and quorum requires more than half of the holders.", missingHolders, holders)
	}
	return text
}
