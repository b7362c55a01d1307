// Package chaoscmd implements noria chaos on top of package internal/chaos.
package chaoscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos"
)

// A plan describes one run: its cluster, its load and the faults to inject.

type chaosRun struct {
	file   string
	random bool
	seed   int
	sizes  struct {
		nodes, gateways, clients, keys, rate int
		duration                             time.Duration
	}

	service   serviceFlags
	binary    string
	netns     bool
	printPlan bool
	report    string
	history   string
	out       cli.Output
}

// New returns the chaos command.
func New(p *cli.Process) *cobra.Command {
	var c chaosRun
	cmd := &cobra.Command{
		Use:     "chaos",
		Short:   "Inject faults into a cluster under load and verify its guarantees",
		Long:    fmt.Sprintf(longHelp, planList()),
		Example: examples,
		Args:    cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := c.checkFlags(cmd); err != nil {
				return err
			}
			if c.netns && !c.printPlan && os.Geteuid() != 0 {
				return runRootless(cmd.Context(), p)
			}
			plan, err := c.plan()
			if err != nil {
				return err
			}
			if c.printPlan {
				b, err := plan.YAML()
				if err != nil {
					return &cli.Exit{Status: cli.StatusFailed, Err: err}
				}
				_, err = p.Stdout.Write(b)
				return err
			}
			return c.run(cmd.Context(), p, plan)
		},
	}
	c.addFlags(cli.Section{Flags: cmd.Flags(), Name: "chaos"})
	_ = cmd.MarkFlagFilename("plan", "yaml", "yml") // fails only if the flag does not exist
	cli.AddOutput(cli.Section{Flags: cmd.Flags(), Name: "client"}, &c.out)
	return cmd
}

func (c *chaosRun) addFlags(s cli.Section) {
	s.Add("plan", "plan", "YAML plan `FILE`, or a built-in plan such as churn", cli.Of(&c.file, "file", "", cli.Text))
	s.Toggle("random", "random", "inject random faults", &c.random)
	s.Add("seed", "seed", "`NUMBER` that seeds all random choices; 0 picks a new seed each run",
		cli.Of(&c.seed, "number", "0", cli.IntRange(0, math.MaxInt)))
	s.Add("duration", "duration", "`TIME` to send requests for (default 30s or the plan's)",
		cli.Of(&c.sizes.duration, "duration", "", cli.Duration(time.Second, chaos.MaxDuration)))
	s.Add("nodes", "nodes", "initial `NUMBER` of nodes (default 3 or the plan's)",
		cli.Of(&c.sizes.nodes, "number", "", cli.IntRange(1, chaos.MaxNodes)))
	s.Add("gateways", "gateways", "`NUMBER` of additional nodes that serve clients but hold no keys (default 0 or the plan's)",
		cli.Of(&c.sizes.gateways, "number", "", cli.IntRange(1, chaos.MaxNodes-1)))
	s.Add("clients", "clients", "`NUMBER` of clients (default 4 or the plan's)",
		cli.Of(&c.sizes.clients, "number", "", cli.IntRange(1, chaos.MaxClients)))
	s.Add("keys", "keys", "`NUMBER` of distinct keys (default 2000 or the plan's; with --random, at most twice the rate)",
		cli.Of(&c.sizes.keys, "number", "", cli.IntRange(1, chaos.MaxKeys)))
	s.Add("rate", "rate", "`REQUESTS` per second (default 1000 or the plan's; with --random, at most 250 per CPU)",
		cli.Of(&c.sizes.rate, "number", "", cli.IntRange(1, chaos.MaxRate)))
	c.service.addTo(s)
	s.Add("binary", "binary", "`PATH` to the noria binary to test (default: this one)", cli.Of(&c.binary, "path", "", cli.Text))
	s.Toggle("netns", "netns", "give each node its own network namespace, for network faults; requires Linux", &c.netns)
	s.Toggle("print-plan", "print_plan", "print the plan as YAML and exit", &c.printPlan)
	s.Add("history", "history", "write all calls to `FILE`, one per line, for noria judge", cli.Of(&c.history, "file", "", cli.Text))
	s.Add("report", "report", "write an HTML report with charts to `FILE`", cli.Of(&c.report, "file", "", cli.Text))
}

func (c *chaosRun) checkFlags(cmd *cobra.Command) error {
	if err := c.service.check(); err != nil {
		return err
	}
	switch {
	case c.service.isSet() && (c.netns || c.binary != ""):
		return cli.Usagef("--exec supports neither --netns nor --binary: remove the flag")
	case c.file != "" && c.random:
		return cli.Usagef("--plan and --random are mutually exclusive: a plan defines its own faults\n%s", cli.SeeHelp(cmd))
	case c.file == "" && !c.random && !c.service.isSet():
		return cli.Usagef("no faults specified: pass --plan churn, --plan FILE or --random\n%s", cli.SeeHelp(cmd))
	}
	return nil
}

func (c *chaosRun) plan() (chaos.Plan, error) {
	if c.file == "" && !c.random {
		c.file = servicePlan
	}
	plan := chaos.New()
	if c.file != "" {
		b, err := readPlan(c.file)
		if err != nil {
			return plan, err
		}
		if plan, err = chaos.Parse(b, c.netns); err != nil {
			return plan, cli.Usagef("plan %s:\n%w", c.file, err)
		}
	}
	if c.random && c.file == "" {
		plan.Rate = min(plan.Rate, 250*runtime.NumCPU()) // a higher load alone would starve the nodes
		plan.Keys = min(plan.Keys, 2*plan.Rate)          // with more keys, few quotas would be spent, and a lost bucket would not show
	}
	if plan.Surge != nil && (c.netns || c.history != "") {
		return plan, cli.Usagef("plan %s has a surge, which supports neither --netns nor --history: remove the flag", c.file)
	}
	c.applySizeFlags(&plan)
	if c.random {
		for plan.Seed = uint64(c.seed); plan.Seed == 0; {
			plan.Seed = uint64(time.Now().UnixNano()) % 1_000_000
		}
		plan = chaos.Random(plan, c.netns)
		if c.service.isSet() {
			plan.Steps = slices.DeleteFunc(plan.Steps, isHangUp)
		}
	} else if c.seed != 0 {
		plan.Seed = uint64(c.seed)
	}
	if c.service.isSet() {
		if err := c.service.adapt(&plan, c.sizes.keys != 0); err != nil {
			return plan, err
		}
	}
	if err := plan.Check(c.netns); err != nil {
		return plan, cli.Usagef("plan after applying the size flags:\n%w", err)
	}
	return plan, nil
}

func (c *chaosRun) applySizeFlags(plan *chaos.Plan) {
	for from, to := range map[*int]*int{
		&c.sizes.nodes: &plan.Nodes, &c.sizes.gateways: &plan.Gateways, &c.sizes.clients: &plan.Clients,
		&c.sizes.keys: &plan.Keys, &c.sizes.rate: &plan.Rate,
	} {
		if *from != 0 {
			*to = *from
		}
	}
	if c.sizes.duration != 0 {
		plan.Duration = c.sizes.duration
	}
}

const maxPlanBytes = 1 << 20

// readPlan reads a plan file, falling back to the built-in plan of that name.
func readPlan(path string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		b, unknown := chaos.BuiltIn(path)
		if unknown != nil {
			return nil, cli.Usagef("plan: %w; %w", err, unknown)
		}
		return b, nil
	}
	if err != nil {
		return nil, cli.Usagef("plan: %w", err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxPlanBytes+1))
	if err != nil {
		return nil, cli.Usagef("plan: %w", err)
	}
	return b, nil
}

func (c *chaosRun) run(ctx context.Context, p *cli.Process, plan chaos.Plan) error {
	var state string
	if plan.State {
		var err error
		if state, err = os.MkdirTemp("", "noria-chaos-"); err != nil {
			return &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("create the nodes' disks: %w", err)}
		}
		defer os.RemoveAll(state)
	}
	fleet, files, err := c.prepare(ctx, plan, state)
	if err != nil {
		return err
	}
	defer files.close()
	running, stop := context.WithCancel(ctx)
	defer stop()
	show := watchChaos(p)
	h, err := chaos.Run(running, chaos.Config{Plan: plan, Fleet: fleet, Watch: func(now chaos.Progress) {
		show(now)
		if c.service.isSet() && now.Failed > 0 && now.Allowed+now.Denied == 0 {
			stop() // the URL or a header is wrong, and the report shows the status
		}
	}})
	if cli.IsTerminal(p.Stderr) {
		fmt.Fprint(p.Stderr, "\r\x1b[K")
	}
	var start *chaos.StartError
	switch {
	case errors.As(err, &start) && ctx.Err() != nil:
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("stopped before the cluster was ready")}
	case errors.As(err, &start):
		return &cli.Exit{Status: cli.StatusUnreachable, Err: err}
	case err != nil:
		return &cli.Exit{Status: cli.StatusFailed, Err: err}
	}
	return c.conclude(p, h, &files)
}

// conclude verifies h, writes the reports and determines the exit status.
func (c *chaosRun) conclude(p *cli.Process, h *chaos.History, files *chaosFiles) error {
	v := chaos.Judge(h)
	if c.service.isSet() {
		if err := c.service.explain(&v); err != nil {
			return &cli.Exit{Status: cli.StatusFailed, Err: err}
		}
	}
	if err := files.write(h, v); err != nil {
		return &cli.Exit{Status: cli.StatusFailed, Err: err}
	}
	if err := c.out.Print(p.Stdout, v, chaosText(p.Colorizer(p.Stdout), v)); err != nil {
		return err
	}
	switch {
	case !v.Kept:
		return cli.Denied()
	case v.Stopped:
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("stopped before the end of the plan")}
	}
	return nil
}

// chaosFiles are a run's output files, nil if not requested.
type chaosFiles struct{ report, history *os.File }

// open creates the output files first, so that a bad path does not waste a run.
func (c *chaosRun) open() (files chaosFiles, err error) {
	for _, f := range []struct {
		flag, path string
		to         **os.File
	}{{"--report", c.report, &files.report}, {"--history", c.history, &files.history}} {
		if f.path == "" {
			continue
		}
		if *f.to, err = os.Create(f.path); err != nil {
			files.close()
			return chaosFiles{}, cli.Usagef("%s: %w", f.flag, err)
		}
	}
	return files, nil
}

// write fills and closes the files.
func (f *chaosFiles) write(h *chaos.History, v chaos.Verdict) error {
	if f.report != nil {
		if err := errors.Join(chaos.WriteReport(f.report, h, v), f.report.Close()); err != nil {
			return fmt.Errorf("write the report: %w", err)
		}
	}
	if f.history != nil {
		if err := errors.Join(chaos.WriteHistory(f.history, h), f.history.Close()); err != nil {
			return fmt.Errorf("write the history: %w", err)
		}
	}
	return nil
}

func (f *chaosFiles) close() {
	for _, file := range []*os.File{f.report, f.history} {
		if file != nil {
			_ = file.Close() // write has already closed complete files
		}
	}
}

// prepare returns the unstarted cluster and the output files. state is the nodes' state directory, or "".
func (c *chaosRun) prepare(ctx context.Context, plan chaos.Plan, state string) (fleet chaos.Fleet, files chaosFiles, err error) {
	if c.service.isSet() {
		if fleet, err = chaos.Service(c.service.ServiceConfig); err != nil {
			return nil, files, cli.Usagef("--exec: %w", err)
		}
		files, err = c.open()
		return fleet, files, err
	}
	binary := c.binary
	if binary == "" {
		if binary, err = os.Executable(); err != nil {
			return nil, files, cli.Usagef("cannot locate this binary, pass its path with --binary: %w", err)
		}
	} else if info, err := os.Stat(binary); err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
		return nil, files, cli.Usagef("--binary is %q, expected the path of an executable file", binary)
	}
	if files, err = c.open(); err != nil {
		return nil, files, err
	}
	config := chaos.ServeConfig{Binary: binary, PeerWait: plan.PeerWait, Gateways: plan.GatewayNames(), State: state, Proxy: plan.Proxy}
	if c.netns {
		if config.Networks, err = chaos.NewNetworks(ctx, plan.Delay, plan.Loss); err != nil {
			files.close()
			return nil, files, &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("--netns: %w", err)}
		}
	}
	return chaos.Serve(config), files, nil
}
