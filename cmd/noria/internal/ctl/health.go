package ctl

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// A healthAnswer is the answer of a node's health page.
type healthAnswer struct {
	Healthy bool   `json:"healthy"`
	Says    string `json:"says"`
}

// NewHealth returns the command health.
func NewHealth(p *cli.Process) *cobra.Command {
	var (
		c      Client
		live   bool
		strict bool
	)
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Ask whether a node is ready, for health checks",
		Long: `Asks a node's admin port whether the node is ready. The exit status is 0 if it is, 1 if it is not, and 3 if there is no
answer. It is for health checks without curl, as in a container image of Noria. It needs no token, and does not verify the
certificate of the port, because it sends no secret and the port is usually on the same machine.

A node that is cut off from more than half of the holders is ready, and answers by the limits' on_lost rules. With
--strict, it counts as not ready.`,
		Example: `  noria health
  noria health --live --node 127.0.0.1:8092`,
		Args: cli.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			path := "/readyz"
			switch {
			case live && strict:
				return cli.Usagef("--live and --strict: want one of them")
			case live:
				path = "/healthz"
			case strict:
				path += "?strict"
			}
			a, err := c.health(cmd.Context(), path)
			if err != nil {
				return err
			}
			if err := c.Out.Print(p.Stdout, a, func(w io.Writer) { fmt.Fprintln(w, a.Says) }); err != nil {
				return err
			}
			if !a.Healthy {
				return cli.Denied()
			}
			return nil
		},
	}
	shared := c.AddAdmin(cmd)
	shared.Toggle("live", "live", "ask only whether the process answers, not whether it has joined the others", &live)
	shared.Toggle("strict", "strict", "count a node as not ready if only the limits' on_lost rules answer there", &strict)
	return cmd
}

// health requests the page at path, with TLS if the port requires it.
func (c *Client) health(ctx context.Context, path string) (healthAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	a, status, err := c.healthBy(ctx, "http", path)
	if err == nil && status == http.StatusBadRequest && strings.Contains(a.Says, "HTTPS") {
		a, status, err = c.healthBy(ctx, "https", path)
	}
	switch {
	case err != nil:
		return a, err
	case status != http.StatusOK && status != http.StatusServiceUnavailable:
		return a, &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("what listens at %s is not a node's admin port: %d %s", c.Admin, status, http.StatusText(status))}
	}
	a.Healthy = status == http.StatusOK
	return a, nil
}

// maxHealth is the maximum number of bytes that are read from an answer.
const maxHealth = 4 << 10

// healthBy requests the page with one scheme.
func (c *Client) healthBy(ctx context.Context, scheme, path string) (a healthAnswer, status int, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+c.Admin+path, nil)
	if err != nil {
		return a, 0, cli.Usagef("--admin is %q: %w", c.Admin, err)
	}
	client := &http.Client{Transport: &http.Transport{
		Proxy: nil, DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // no secret is sent, as with the probes of Kubernetes
	}}
	res, err := c.send(client, r, maxHealth, c.unanswered)
	if err != nil {
		return a, 0, err
	}
	a.Says = strings.TrimSpace(string(res.body))
	return a, res.code, nil
}
