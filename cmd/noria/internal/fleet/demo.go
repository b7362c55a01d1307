package fleet

import (
	"context"
	_ "embed"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/transport/api"
)

// SamplePolicy is the policy of fleet --demo.
//
//go:embed sample.yaml
var SamplePolicy []byte

// A demoBackend is the mock LLM upstream and policy of fleet --demo.
type demoBackend struct {
	listener net.Listener
	policy   *policy.Policy
	prices   string // temporary file path
}

// newDemoBackend listens on addr. The caller must call close.
func newDemoBackend(addr string) (*demoBackend, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, cli.Usagef("start the --demo upstream: %w; choose other ports with --base-port or --free-ports", err)
	}
	s := &demoBackend{listener: l}
	if s.prices, err = writeDemoPrices(); err != nil {
		s.close()
		return nil, cli.Usagef("write the --demo price file: %w; set TMPDIR to a writable directory", err)
	}
	if s.policy, err = demoPolicy("http://"+l.Addr().String(), s.prices); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *demoBackend) close() {
	_ = s.listener.Close()  // run may have closed it
	_ = os.Remove(s.prices) // best effort
}

// run serves until ctx ends.
func (s *demoBackend) run(ctx context.Context, log *slog.Logger) error {
	upstream, mux := demo.New(demo.Config{Pace: 20 * time.Millisecond}), http.NewServeMux()
	mux.Handle("/", upstream)
	mux.Handle(teamsPath+"/", http.StripPrefix(teamsPath, upstream))
	mux.Handle(gpuPath+"/", http.StripPrefix(gpuPath, demo.New(demo.Config{Pace: gpuPace})))
	d := listener.ForHTTP(api.NewServer(mux, time.Minute, log))
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		<-ctx.Done()
		d.Stop(ctx) // immediately
	}()
	err := d.Serve(s.listener)
	<-stopped
	return err
}

// sampleCommands takes the addresses of two gateways.
func (s *demoBackend) sampleCommands(first, last string) []string {
	return []string{
		chatCommand("curl -i", first, ""),
		chatCommand("curl -N", last, `,"stream":true`),
		"curl -i 'http://" + last + "/v1/models?[1-21]' -H 'X-User: bob'", // one more than a free user's burst
	}
}

// chatCommand returns a curl command for a chat completion, with more added to the body.
func chatCommand(curl, addr, more string) string {
	return curl + " http://" + addr + "/v1/chat/completions -H 'X-User: ann' -d " + chatBody(more)
}

// chatBody is quoted for a shell.
func chatBody(more string) string {
	return `'{"model":"demo","messages":[{"role":"user","content":"Hi"}]` + more + "}'"
}

// DemoAddr returns the demo upstream's address.
func (f *Fleet) DemoAddr() string {
	port := 9000
	switch {
	case f.freePorts:
		port = 0
	case f.Base != 0:
		port = f.Base + 9 // no node uses this port
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}

// NewConfigSample returns the config sample command.
func NewConfigSample(p *cli.Process) *cobra.Command {
	return &cobra.Command{
		Use:   "sample",
		Short: "Print a sample policy",
		Long: `Prints a sample policy that routes to a local upstream. It includes per-address limits, per-user limits by tier, a global
limit and an LLM token limit.`,
		Example: "  noria config sample > noria.yaml",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			_, err := p.Stdout.Write(SamplePolicy)
			return err
		},
	}
}
