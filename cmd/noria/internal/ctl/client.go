// Package ctl implements the commands that query a running node, and their client.
package ctl

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/noriapb"
)

// A Client connects a command to a node.
type Client struct {
	Node    string // --node, until resolveNode replaces it with the gRPC address
	given   bool   // Node came from the user, so it may be the admin address
	Admin   string // --admin, or set by resolveAdmin
	Timeout time.Duration
	Access  Access
	Out     cli.Output

	MaxResponse int64 // bytes that Get reads; default: maxResponse
}

// All commands share the client's variables, such as NORIA_CLIENT_NODE.

// addNode defines --node for a gRPC command.
func (c *Client) addNode(s cli.Section) { c.addNodeFlag(s, DefaultGRPC, c.resolveNode) }

// AddAdmin defines the flags of an admin API command and returns their section.
func (c *Client) AddAdmin(cmd *cobra.Command) cli.Section {
	s := c.addCommon(cmd)
	c.addNodeFlag(s, DefaultAdmin, c.resolveAdmin)
	f := s.Add("admin", "admin", "the node's admin `HOST:PORT[/PREFIX]`, instead of --node", cli.Of(&c.Admin, "address", "", parseAdmin))
	f.Annotations[cli.InPlaceOf] = []string{"node"}
	return s
}

func (c *Client) addCommon(cmd *cobra.Command) cli.Section {
	s := cli.Section{Flags: cmd.Flags(), Name: "client"}
	s.Add("timeout", "timeout", "maximum `TIME` to wait for a response",
		cli.Of(&c.Timeout, "duration", "5s", cli.Duration(time.Millisecond, time.Hour)))
	AddAccess(s, &c.Access)
	cli.AddOutput(s, &c.Out)
	return s
}

// CallGRPC calls f with the node's API. If c.Node turns out to be the admin port, it finds the gRPC
// port and retries. Errors carry an exit status.
func (c *Client) CallGRPC(ctx context.Context, f func(context.Context, noriapb.NoriaClient) error) error {
	err := c.callAt(ctx, c.Node, f)
	var e *cli.Exit
	if !c.given || !errors.As(err, &e) || e.Status != cli.StatusUnreachable || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	addr, lookupErr := c.grpcOf(ctx, c.Node)
	switch {
	case lookupErr != nil:
		return lookupErr
	case addr == "":
		return err
	}
	return c.callAt(ctx, addr, f)
}

func (c *Client) callAt(ctx context.Context, addr string, f func(context.Context, noriapb.NoriaClient) error) error {
	conn, err := Dial(addr, c.Access)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if err := f(ctx, noriapb.NewNoriaClient(conn)); err != nil {
		return cli.GRPCError(addr, err)
	}
	return nil
}

// Dial returns a lazy connection to the node at addr.
func Dial(addr string, a Access) (*grpc.ClientConn, error) {
	options, err := a.dialOptions()
	if err != nil {
		return nil, err
	}
	options = append(options,
		grpc.WithNoProxy(),                                                           // environment proxies are meant for external hosts
		grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20), // dynamic ones cost a ping for each call
		grpc.WithUserAgent("noria"))
	conn, err := grpc.NewClient("passthrough:///"+addr, options...)
	if err != nil {
		return nil, cli.Usagef("address %q: %w", addr, err)
	}
	return conn, nil
}

// newRequest returns a GET request for the admin port, and its client.
func (c *Client) newRequest(ctx context.Context, path string) (*http.Client, *http.Request, error) {
	web, scheme, err := c.Access.HTTPClient(&http.Transport{Proxy: nil, DisableKeepAlives: true})
	if err != nil {
		return nil, nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+c.Admin+path, nil)
	if err != nil {
		return nil, nil, cli.Usagef("--admin is %q: %w", c.Admin, err)
	}
	return web, r, nil
}

// Get fetches path from the admin port and decodes the JSON response into to.
func (c *Client) Get(ctx context.Context, path string, to any) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	client, r, err := c.newRequest(ctx, path)
	if err != nil {
		return err
	}
	res, err := c.send(client, r, cmp.Or(c.MaxResponse, maxResponse), c.requestError)
	if err != nil {
		return err
	}
	return c.decode(res, to)
}

// Post sends q as JSON to the admin port and decodes the response into to.
func (c *Client) Post(ctx context.Context, path string, q, to any) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.post(ctx, path, q, c.requestError)
	if err != nil {
		return err
	}
	return c.decode(res, to)
}

// A Decoder replaces json.Unmarshal if it is the last argument of Get or Post.
type Decoder func(body []byte) error

func (c *Client) decode(res reply, to any) error {
	if res.code != http.StatusOK {
		return c.statusError(res)
	}
	decode, ok := to.(Decoder)
	if !ok {
		decode = func(body []byte) error { return json.Unmarshal(body, to) }
	}
	if err := decode(res.body); err != nil {
		return &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("the service at %s is not a node's admin port: %w", c.Admin, err)}
	}
	return nil
}

func (c *Client) post(ctx context.Context, path string, q any, wrapErr func(error) error) (reply, error) {
	web, r, err := c.newRequest(ctx, path)
	if err != nil {
		return reply{}, err
	}
	body, err := json.Marshal(q)
	if err != nil {
		return reply{}, err
	}
	r.Method, r.Body, r.ContentLength = http.MethodPost, io.NopCloser(bytes.NewReader(body)), int64(len(body))
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil } // for redirects
	r.Header.Set("Content-Type", "application/json")
	return c.send(web, r, maxResponse, wrapErr)
}

// maxResponse bounds admin responses, in bytes.
const maxResponse = 16 << 20

// A reply is a buffered admin response.
type reply struct {
	code   int
	status string // such as "404 Not Found"
	body   []byte
}

// send reads at most limit bytes of the response. If there is none, wrapErr converts the error.
func (c *Client) send(web *http.Client, r *http.Request, limit int64, wrapErr func(error) error) (reply, error) {
	res, err := web.Do(r)
	if err != nil {
		return reply{}, wrapErr(errors.Unwrap(err))
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, limit))
	if err != nil {
		return reply{}, c.connectionError(err)
	}
	return reply{res.StatusCode, res.Status, body}, nil
}

// requestError distinguishes cancellation from an unreachable node.
func (c *Client) requestError(err error) error {
	if errors.Is(err, context.Canceled) {
		return cli.GRPCError(c.Admin, err)
	}
	return cli.AdminUnreachable(c.Admin, err)
}

func (c *Client) connectionError(err error) error {
	return &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("node at %s: %w", c.Admin, err)}
}

// statusError converts a non-200 response.
func (c *Client) statusError(res reply) error {
	var problem struct {
		Type   string `json:"type"`
		Detail string `json:"detail"`
	}
	if res.code == http.StatusBadRequest && bytes.Contains(res.body, []byte("HTTPS")) && !json.Valid(res.body) {
		return cli.Usagef("node at %s requires TLS: pass --tls-ca FILE or --secure DIR", c.Admin)
	}
	e := &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("the service at %s is not a node's admin port: %s", c.Admin, res.status)}
	if json.Unmarshal(res.body, &problem) != nil || problem.Detail == "" {
		return e
	}
	e.Err = fmt.Errorf("node at %s: %s", c.Admin, cli.Printable(problem.Detail))
	switch res.code {
	case http.StatusUnauthorized:
		e.Status, e.Err = cli.StatusUsage, fmt.Errorf("%w; pass the token with --token-file FILE or --secure DIR", e.Err)
	case http.StatusBadRequest, http.StatusForbidden, http.StatusRequestEntityTooLarge:
		e.Status = cli.StatusUsage
	case http.StatusNotFound, http.StatusConflict, http.StatusInsufficientStorage:
		if !strings.HasSuffix(problem.Type, ":no-such-path") { // which the API port returns
			e.Status = cli.StatusFailed
		}
	}
	return e
}
