// Package chaoscmd has the flags and the output of noria chaos. Package e2e/chaos carries out the plan.
package chaoscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/e2e/chaos"
)

// chaosRun has the settings of the command chaos.
type chaosRun struct {
	file   string
	random bool
	seed   int
	sizes  struct {
		nodes, gateways, clients, keys, rate int
		duration                             time.Duration
	}

	binary    string
	netns     bool
	printPlan bool
	report    string
	history   string
	out       cli.Output
}

// New returns the command chaos.
func New(p *cli.Process) *cobra.Command {
	var c chaosRun
	cmd := &cobra.Command{
		Use:   "chaos",
		Short: "Break a fleet under load and see that no promise was broken",
		Long: `Starts a fleet of nodes on this machine and requests tokens of thousands of keys, while a plan of faults is carried out:
nodes join, leave, are killed, restarted, frozen, throttled, deployed in waves and cut off, lose their disks, or die
all at once. At the end, it prints the worst observed value for each promise, and a verdict on both halves of a limit:

  never too much     It counts only tokens that were certainly admitted in a period of time.
  never too little   It counts the refusals for which one ideal bucket had the tokens at every moment of the request,
                     degraded ones too. Outside of the promise are nodes without a majority, callers whose deadline comes
                     while a holder is silent, and state that a limit's durability allows to be lost.

A plan is a YAML file, is built in, or is random with --random. --print-plan prints it, which is also a good example. The
built-in plan "budgets" kills all nodes, takes disks away, and counts the spending that was forgotten or wrongly refused.
Flags for sizes override the plan. Cuts between nodes, delay and loss need --netns, which gives every node a network
namespace of its own. That needs Linux and root, and does not change the machine's own network.

With --history, it writes all calls to a file for "noria judge". That command does not know the faults, so it also reports
tokens that a limit's durability allows a crash to cost, and refusals for tokens that a fault took.

Exit status: 0 all promises kept, 1 one broken or stopped before the end, 2 wrong usage or plan, 3 the fleet did not
start. In every case, all nodes are stopped and all namespaces are removed.`,
		Example: `  noria chaos --random --duration 60s
  noria chaos --random --seed 7 --print-plan > plan.yaml
  noria chaos --plan budgets --seed 3
  noria chaos --plan plan.yaml --report chaos.html --history calls.jsonl
  sudo noria chaos --random --netns --duration 2m --output json`,
		Args: cli.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			plan, err := c.plan(cmd)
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

// addFlags defines the flags of c.
func (c *chaosRun) addFlags(s cli.Section) {
	s.Add("plan", "plan", "YAML `FILE` with the plan, or the name of a built-in one, such as budgets", cli.Of(&c.file, "file", "", cli.Text))
	s.Toggle("random", "random", "choose the faults at random", &c.random)
	s.Add("seed", "seed", "`NUMBER` that determines all random choices; 0 takes another one each time", cli.Of(&c.seed, "number", "0", cli.Whole(0, math.MaxInt)))
	s.Add("duration", "duration", "`TIME` for which requests are sent (default 30s or the plan's)", cli.Of(&c.sizes.duration, "duration", "", cli.Duration(time.Second, chaos.MaxDuration)))
	s.Add("nodes", "nodes", "`NUMBER` of nodes at the start (default 3 or the plan's)", cli.Of(&c.sizes.nodes, "number", "", cli.Whole(1, chaos.MaxNodes)))
	s.Add("gateways", "gateways", "`NUMBER` of additional nodes that hold no keys; clients ask them too (default 0 or the plan's)", cli.Of(&c.sizes.gateways, "number", "", cli.Whole(1, chaos.MaxNodes-1)))
	s.Add("clients", "clients", "`NUMBER` of clients that ask (default 4 or the plan's)", cli.Of(&c.sizes.clients, "number", "", cli.Whole(1, chaos.MaxClients)))
	s.Add("keys", "keys", "`NUMBER` of different keys (default 2000 or the plan's; with --random twice the rate if that is less)", cli.Of(&c.sizes.keys, "number", "", cli.Whole(1, chaos.MaxKeys)))
	s.Add("rate", "rate", "`REQUESTS` to send per second (default 1000 or the plan's; with --random 250 for each processor if that is less)", cli.Of(&c.sizes.rate, "number", "", cli.Whole(1, chaos.MaxRate)))
	s.Add("binary", "binary", "`PATH` of the noria binary to run (default: this one)", cli.Of(&c.binary, "path", "", cli.Text))
	s.Toggle("netns", "netns", "give every node a network namespace of its own, so that nodes can be cut off; Linux, as root", &c.netns)
	s.Toggle("print-plan", "print_plan", "print the plan as YAML and do nothing else", &c.printPlan)
	s.Add("history", "history", "`FILE` for all calls, one per line, which noria judge can read", cli.Of(&c.history, "file", "", cli.Text))
	s.Add("report", "report", "HTML `FILE` for a page with charts of the run", cli.Of(&c.report, "file", "", cli.Text))
}

// plan returns the plan that the flags ask for.
func (c *chaosRun) plan(cmd *cobra.Command) (chaos.Plan, error) {
	switch {
	case c.file != "" && c.random:
		return chaos.Plan{}, cli.Usagef("--plan and --random exclude each other: a plan has its faults\n%s", cli.SeeHelp(cmd))
	case c.file == "" && !c.random:
		return chaos.Plan{}, cli.Usagef("which faults? Want --plan FILE or --random\n%s", cli.SeeHelp(cmd))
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
	c.resize(&plan)
	if c.random {
		for plan.Seed = uint64(c.seed); plan.Seed == 0; {
			plan.Seed = uint64(time.Now().UnixNano()) % 1_000_000
		}
		plan = chaos.Random(plan, c.netns)
	} else if c.seed != 0 {
		plan.Seed = uint64(c.seed)
	}
	if err := plan.Check(c.netns); err != nil {
		return plan, cli.Usagef("plan with the flags' sizes:\n%w", err)
	}
	return plan, nil
}

// resize replaces the plan's sizes by those that flags set.
func (c *chaosRun) resize(plan *chaos.Plan) {
	for from, to := range map[*int]*int{
		&c.sizes.nodes: &plan.Nodes, &c.sizes.gateways: &plan.Gateways, &c.sizes.clients: &plan.Clients, &c.sizes.keys: &plan.Keys, &c.sizes.rate: &plan.Rate,
	} {
		if *from != 0 {
			*to = *from
		}
	}
	if c.sizes.duration != 0 {
		plan.Duration = c.sizes.duration
	}
}

// maxPlan is the maximum size of a plan's file in bytes.
const maxPlan = 1 << 20

// readPlan reads the plan's file at path. If there is no such file, path may name a built-in plan.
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
	b, err := io.ReadAll(io.LimitReader(f, maxPlan+1))
	if err != nil {
		return nil, cli.Usagef("plan: %w", err)
	}
	return b, nil
}

// run carries out the plan and prints the verdict.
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
	h, err := chaos.Run(ctx, chaos.Config{Plan: plan, Fleet: fleet, Watch: watchChaos(p)})
	if cli.IsTerminal(p.Stderr) {
		fmt.Fprint(p.Stderr, "\r\x1b[K")
	}
	var start *chaos.StartError
	switch {
	case errors.As(err, &start) && ctx.Err() != nil:
		return &cli.Exit{Status: cli.StatusFailed, Err: errors.New("stopped before the fleet was ready")}
	case errors.As(err, &start):
		return &cli.Exit{Status: cli.StatusUnreachable, Err: err}
	case err != nil:
		return &cli.Exit{Status: cli.StatusFailed, Err: err}
	}
	v := chaos.Judge(h)
	if err := files.write(h, v); err != nil {
		return &cli.Exit{Status: cli.StatusFailed, Err: err}
	}
	if err := c.out.Print(p.Stdout, v, chaosText(p.Paint(p.Stdout), v)); err != nil {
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

// chaosFiles are the open files that a run is written to. A file that was not requested is nil.
type chaosFiles struct{ report, history *os.File }

// open creates the files that flags name. It is called before the run, so that a bad path does not waste the run.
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

// write writes the report and the history of the run, and closes the files.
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

// close closes the files that write has not closed.
func (f *chaosFiles) close() {
	for _, file := range []*os.File{f.report, f.history} {
		if file != nil {
			_ = file.Close() // nothing is lost: write has closed the complete files
		}
	}
}

// prepare returns the fleet, which is not started yet, and the files to write. Nodes save in the folder state, unless it is "".
func (c *chaosRun) prepare(ctx context.Context, plan chaos.Plan, state string) (fleet chaos.Fleet, files chaosFiles, err error) {
	binary := c.binary
	if binary == "" {
		if binary, err = os.Executable(); err != nil {
			return nil, files, cli.Usagef("this binary's path is not known, say it with --binary: %w", err)
		}
	} else if info, err := os.Stat(binary); err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
		return nil, files, cli.Usagef("--binary is %q, want the path of an executable file", binary)
	}
	if files, err = c.open(); err != nil {
		return nil, files, err
	}
	config := chaos.ServeConfig{Binary: binary, PeerWait: plan.PeerWait, Gateways: plan.GatewayNames(), State: state}
	if c.netns {
		if config.Networks, err = chaos.NewNetworks(ctx, plan.Delay, plan.Loss); err != nil {
			files.close()
			return nil, files, &cli.Exit{Status: cli.StatusUnreachable, Err: fmt.Errorf("--netns: %w", err)}
		}
	}
	return chaos.Serve(config), files, nil
}
