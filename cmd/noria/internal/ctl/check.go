package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/noriapb"
)

type checkOptions struct {
	client     Client
	cost       int
	id         string
	all        []string
	durability string
	onLost     string
	coldStart  string
}

// NewCheck returns the check command.
func NewCheck(p *cli.Process) *cobra.Command {
	var c checkOptions
	cmd := &cobra.Command{
		Use:   "check [KEY LIMIT] [--all KEY=LIMIT]...",
		Short: "Check a rate limit",
		Long: `Requests tokens from a key's bucket. The exit status is 0 if allowed and 1 if denied.

Repeat --all, with or without KEY and LIMIT, to charge several buckets, all or nothing.`,
		Example: `  noria check user:42 "100/s burst 200"
  noria check user:42 100/s --cost 0
  noria check user:42 100/s --all tenant:7=1000/s --all "global=quota 1000000 per day"
  noria check user:42 100/s && echo go ahead`,
		Args: c.args,
		RunE: func(cmd *cobra.Command, args []string) error { return c.run(cmd.Context(), p, args) },
	}
	own := cli.Section{Flags: cmd.Flags(), Name: "check"}
	own.Add("cost", "cost", "`TOKENS` to take; 0 only shows what remains",
		cli.Of(&c.cost, "number", "1", cli.IntRange(0, min(bucket.MaxQuota, math.MaxInt))))
	own.Add("id", "id", "idempotency `ID`: a repeated request is charged once", cli.Of(&c.id, "id", "", cli.Text))
	own.Add("all", "all", "additional `KEY=LIMIT` to charge, all or nothing; may be repeated", &repeatedFlag{to: &c.all})
	own.Add("durability", "durability",
		"what is lost if the holder (the key's owner) crashes: none, async or sync (default: sync for quotas and bans, else async)",
		cli.Of(&c.durability, "word", "", cli.Choice("none", "async", "sync")))
	own.Add("on-lost", "on_lost", "behavior while the holder is unavailable: share, deny (fail closed) or allow (fail open)",
		cli.Of(&c.onLost, "word", "share", cli.Choice("share", "deny", "allow")))
	own.Add("cold-start", "cold_start",
		"initial bucket level after state loss: full or empty (default: full, but quotas and bans first wait for a copy)",
		cli.Of(&c.coldStart, "word", "", cli.Choice("full", "empty")))
	c.client.addNode(c.client.addCommon(cmd))
	return cmd
}

// repeatedFlag, unlike cli.List, does not split at commas, which keys may contain.
type repeatedFlag struct{ to *[]string }

// String implements pflag.Value.
func (r *repeatedFlag) String() string { return strings.Join(*r.to, " ") }

// Type implements pflag.Value.
func (r *repeatedFlag) Type() string { return "KEY=LIMIT" }

// Set implements pflag.Value.
func (r *repeatedFlag) Set(s string) error {
	if i := strings.LastIndexByte(s, '='); i <= 0 || i == len(s)-1 {
		return errors.New("expected KEY=LIMIT, such as user:42=100/s")
	}
	*r.to = append(*r.to, s)
	return nil
}

// args requires a key and a limit, unless --all is set.
func (c *checkOptions) args(cmd *cobra.Command, args []string) error {
	if len(args) == 0 && cmd.Flags().Changed("all") {
		return nil
	}
	return cli.ExactArgs("KEY", "LIMIT")(cmd, args)
}

func (c *checkOptions) checks(args []string) ([]*noriapb.CheckRequest, error) {
	pairs := make([][2]string, 0, 1+len(c.all))
	if len(args) == 2 {
		pairs = append(pairs, [2]string{args[0], args[1]})
	}
	for _, a := range c.all {
		i := strings.LastIndexByte(a, '=') // keys may contain "=", but limits never do
		pairs = append(pairs, [2]string{a[:i], a[i+1:]})
	}
	checks := make([]*noriapb.CheckRequest, len(pairs))
	for i, pair := range pairs {
		l, err := bucket.ParseLimit(pair[1])
		if err != nil {
			return nil, cli.Usagef("%q: %w", pair[1], err)
		}
		if l.Window == bucket.Concurrency && c.cost > 0 {
			return nil, cli.Usagef("%q is a concurrency limit, and check cannot acquire or release slots: "+
				"use --cost 0 to count free slots, or call POST /v1/acquire and /v1/release", pair[1])
		}
		cost := int64(c.cost)
		checks[i] = &noriapb.CheckRequest{
			Key: pair[0], Limit: l.String(), Cost: &cost, Id: c.id,
			Durability: noriapb.Durability(noriapb.Durability_value["DURABILITY_"+strings.ToUpper(c.durability)]),
			OnLost:     noriapb.OnLost(noriapb.OnLost_value["ON_LOST_"+strings.ToUpper(c.onLost)]),
			ColdStart:  noriapb.ColdStart(noriapb.ColdStart_value["COLD_START_"+strings.ToUpper(c.coldStart)]),
		}
	}
	return checks, nil
}

func (c *checkOptions) run(ctx context.Context, p *cli.Process, args []string) error {
	checks, err := c.checks(args)
	if err != nil {
		return err
	}
	var resp *noriapb.CheckAllResponse
	err = c.client.CallGRPC(ctx, func(ctx context.Context, node noriapb.NoriaClient) (err error) {
		resp, err = checkAll(ctx, node, checks)
		return err
	})
	if err != nil {
		return err
	}
	if err := c.client.Out.Print(p.Stdout, checkJSON(checks, resp), checkText(p.Colorizer(p.Stdout), checks, resp)); err != nil {
		return err
	}
	if c.cost == 0 && c.client.Out.Format != "json" {
		noteMissing(p.Stderr, checks, resp)
	}
	if !resp.GetAllowed() {
		return cli.Denied()
	}
	return nil
}

// noteMissing explains peeks that found no bucket. Full buckets are not stored, so a caller's name
// or a misspelled key would look like an unused bucket.
func noteMissing(w io.Writer, checks []*noriapb.CheckRequest, a *noriapb.CheckAllResponse) {
	for i, one := range a.GetChecks() {
		key := checks[i].GetKey()
		if !one.GetAllowed() || !hasLevel(one) || one.GetResetAfterNs() != 0 || keyparts.Show(key) != key {
			continue
		}
		if l, err := bucket.ParseLimit(checks[i].GetLimit()); err != nil || one.GetRemaining() != l.Burst {
			continue
		}
		fmt.Fprintf(w, "No bucket named %q has any usage. If this is a caller under a policy, its buckets have different keys:\n"+
			"see \"noria usage %s\" and \"noria limits reset\".\n", key, cli.Printable(key))
	}
}

// checkAll uses the cheaper Check RPC for a single check.
func checkAll(ctx context.Context, node noriapb.NoriaClient, checks []*noriapb.CheckRequest) (*noriapb.CheckAllResponse, error) {
	if len(checks) > 1 {
		return node.CheckAll(ctx, &noriapb.CheckAllRequest{Checks: checks})
	}
	one, err := node.Check(ctx, checks[0])
	if err != nil {
		return nil, err
	}
	all := &noriapb.CheckAllResponse{
		Allowed: one.GetAllowed(), DelayNs: one.GetDelayNs(),
		Checks: []*noriapb.CheckResponse{one}, Undecided: one.GetUndecided(),
	}
	if !one.GetAllowed() {
		all.DeniedBy, all.RetryAfterNs = checks[0].GetKey(), one.GetRetryAfterNs()
	}
	return all, nil
}

// nanos converts an API duration, in which -1 means never.
func nanos(ns int64) time.Duration {
	if ns < 0 {
		return bucket.Never
	}
	return time.Duration(ns)
}
