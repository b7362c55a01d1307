package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	commands := map[string]func(ctx context.Context, args []string, stdout io.Writer) error{
		usersCommand: measureUsers, gatewayCommand: measureGateways, llmCommand: measureLLM,

		// The tool re-executes itself for parts that need their own process.
		instanceCommand: serveInstance, upstreamCommand: serveUpstream, proxyCommand: serveBareProxy,
	}
	if len(args) == 0 || commands[args[0]] == nil {
		return fmt.Errorf("arguments are %q, want a command: users, gateway or llm", args)
	}
	return commands[args[0]](ctx, args[1:], stdout)
}

// A comparison has the flags, files and processes of a command that writes tables to the manual.
type comparison struct {
	flags    *flag.FlagSet
	isQuick  bool
	root     string  // the checkout to update, or ""
	maxSteal float64 // percent

	dir       string // for temporary files
	processes []*process
	began     ticks
}

func newComparison(command string) *comparison {
	c := &comparison{flags: flag.NewFlagSet(command, flag.ContinueOnError)}
	c.flags.BoolVar(&c.isQuick, "quick", false, "measure briefly, to see that everything runs")
	c.flags.StringVar(&c.root, "write", "", "replace this command's tables in the checkout in `DIR`")
	c.flags.Float64Var(&c.maxSteal, "max-steal", 2,
		"`PERCENT` of steal time above which -write fails, because the host has distorted the figures")
	return c
}

// open parses the flags. If it succeeds, the caller must call close.
func (c *comparison) open(args []string) (err error) {
	if err := c.flags.Parse(args); err != nil {
		return err
	}
	if c.flags.NArg() > 0 {
		return fmt.Errorf("unknown argument %q: %s takes only flags", c.flags.Arg(0), c.flags.Name())
	}
	c.began = readTicks()
	c.dir, err = os.MkdirTemp("", "noria-compare-")
	return err
}

func (c *comparison) close() {
	c.stopProcesses()
	_ = os.RemoveAll(c.dir) // temporary files
}

func (c *comparison) stopProcesses() {
	for _, p := range c.processes {
		p.Kill()
	}
	c.processes = nil
}

func (c *comparison) path(name string) string { return filepath.Join(c.dir, name) }

// writeFile creates a temporary file, and returns its path.
func (c *comparison) writeFile(name, text string) (string, error) {
	return c.path(name), os.WriteFile(c.path(name), []byte(text), 0o600)
}

// conditions describes the machine and the run so far.
func (c *comparison) conditions() string {
	return fmt.Sprintf("%s, with %.1f%% steal time", describeMachine(), readTicks().stolenSince(c.began))
}

// publish prints shown. With -write, it then replaces the command's lines in each of the pages.
func (c *comparison) publish(stdout io.Writer, shown []byte, pages map[string][]byte) error {
	if _, err := stdout.Write(shown); err != nil || c.root == "" {
		return err
	}
	if steal := readTicks().stolenSince(c.began); steal > c.maxSteal {
		return fmt.Errorf("tables not updated: steal time was %.1f%%, above -max-steal; repeat the run when the host is quiet", steal)
	}
	for name, table := range pages {
		if err := replaceTable(filepath.Join(c.root, name), c.flags.Name(), table); err != nil {
			return err
		}
	}
	return nil
}
