// Package scenario tests whole nodes, with real gossip and the real peer transport, on simulated
// time. README.md describes the script language.
//
// Parse or Generate returns a Script, Run plays it under load, Check compares the resulting History
// with the manual's guarantees, and Reduce shortens a script that violates one.
package scenario

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A Script is a cluster's configuration, and what happens to the cluster.
type Script struct {
	Setup
	Steps []Step
}

// A Setup is the configuration that all nodes of a script share.
type Setup struct {
	State   bool          // nodes have state directories
	DNS     bool          // nodes keep resolving the address list, instead of reading it at startup
	Auto    int           // if positive, nodes are embedded, and elect this many holders
	Latency time.Duration // one way
}

// gatewayPrefix begins the names of the nodes that have the role gateway.
const gatewayPrefix = "gw"

func hasGatewayRole(name string) bool { return strings.HasPrefix(name, gatewayPrefix) }

// A Step is one command.
type Step struct {
	Verb     Verb
	Duration time.Duration
	Nodes    []string
}

// A Verb is the first word of a command.
type Verb string

// The commands.
const (
	Start     Verb = "start"
	Stop      Verb = "stop"
	Kill      Verb = "kill"
	Vanish    Verb = "vanish"
	Wipe      Verb = "wipe"
	Pause     Verb = "pause"
	Slow      Verb = "slow"
	Resume    Verb = "resume"
	Partition Verb = "partition"
	Split     Verb = "split"
	Heal      Verb = "heal"
	Acquire   Verb = "acquire"
	Reset     Verb = "reset"
	List      Verb = "list"
	Unlist    Verb = "unlist"
	Wait      Verb = "wait"
	Idle      Verb = "idle"
	Ready     Verb = "ready"
	Drained   Verb = "drained"
	Settle    Verb = "settle"
)

// A phase is a set of stages in a node's life, as far as a script's text determines them.
type phase uint8

const (
	unborn phase = 1 << iota
	running
	stopped // draining, or exited
	dead

	started = running | stopped | dead
)

// A syntax describes a command's arguments.
type syntax struct {
	hasDuration bool
	from        phase // what its nodes may be; 0 if it takes none
	to          phase // what they become; 0 if unchanged
}

func (v Verb) syntax() (syntax, bool) {
	s, ok := map[Verb]syntax{
		Start:     {from: unborn | stopped | dead, to: running},
		Stop:      {from: running, to: stopped},
		Kill:      {from: running | stopped, to: dead},
		Vanish:    {from: started, to: dead},
		Wipe:      {from: dead},
		Pause:     {from: running | stopped},
		Slow:      {from: running | stopped, hasDuration: true},
		Resume:    {from: started},
		Partition: {from: running | stopped},
		Split:     {from: running | stopped},
		Heal:      {},
		Acquire:   {},
		Reset:     {},
		List:      {from: started},
		Unlist:    {from: started},
		Wait:      {hasDuration: true},
		Idle:      {hasDuration: true},
		Ready:     {},
		Drained:   {},
		Settle:    {},
	}[v]
	return s, ok
}

// Parse reads a script. Errors name the line.
func Parse(text string) (Script, error) {
	p := parser{phases: map[string]phase{}}
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if err := p.parseLine(strings.Fields(line)); err != nil {
			return Script{}, fmt.Errorf("line %d: %s: %w", i+1, strings.TrimSpace(line), err)
		}
	}
	return p.script, nil
}

type parser struct {
	script        Script
	phases        map[string]phase
	isPartitioned bool
}

func (p *parser) parseLine(words []string) error {
	switch {
	case len(words) == 0:
		return nil
	case words[0] == "cluster":
		return p.parseSetup(words[1:])
	}
	return p.parseStep(Verb(words[0]), words[1:])
}

func (p *parser) parseSetup(options []string) (err error) {
	s := &p.script
	if len(s.Steps) > 0 {
		return errors.New("this line must precede all commands")
	}
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); {
		case option == "state":
			s.State = true
		case option == "dns":
			s.DNS = true
		case name == "auto":
			s.Auto, err = strconv.Atoi(value)
		case name == "latency":
			s.Latency, err = time.ParseDuration(value)
		default:
			return fmt.Errorf("unknown option %q, expected state, dns, auto=HOLDERS or latency=DURATION", option)
		}
		if err != nil || s.Auto < 0 || s.Latency < 0 {
			return fmt.Errorf("invalid value in %q", option)
		}
	}
	if s.State && s.Auto > 0 {
		return errors.New("state excludes auto, because nodes with state are always holders")
	}
	return nil
}

func (p *parser) parseStep(verb Verb, args []string) (err error) {
	syntax, ok := verb.syntax()
	if !ok {
		return errors.New("unknown command")
	}
	step := Step{Verb: verb}
	if syntax.hasDuration {
		if len(args) > 0 {
			step.Duration, err = time.ParseDuration(args[0])
		}
		if err != nil || step.Duration <= 0 {
			return errors.New("expected a positive duration, such as 250ms")
		}
		args = args[1:]
	}
	switch {
	case syntax.from == 0 && len(args) > 0:
		return errors.New("too many arguments")
	case syntax.from != 0 && len(args) == 0:
		return errors.New("expected node names")
	case (verb == Partition || verb == Split) && p.isPartitioned:
		return errors.New("heal the previous partition first")
	case verb == Partition || verb == Split || verb == Heal:
		p.isPartitioned = verb != Heal
	}
	for _, name := range args {
		if err := p.advance(name, syntax); err != nil {
			return err
		}
		step.Nodes = append(step.Nodes, name)
	}
	p.script.Steps = append(p.script.Steps, step)
	return nil
}

// advance moves a node to its next phase, if the command applies to it.
func (p *parser) advance(name string, s syntax) error {
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return fmt.Errorf("node name %q must consist of lowercase letters, digits and hyphens", name)
	}
	if is := max(p.phases[name], unborn); is&s.from == 0 {
		return fmt.Errorf("%s is %s", name, map[phase]string{unborn: "not started", running: "running", stopped: "stopped", dead: "dead"}[is])
	}
	if s.to != 0 {
		p.phases[name] = s.to
	}
	if len(p.phases) > maxNames {
		return fmt.Errorf("a script may name at most %d nodes", maxNames)
	}
	return nil
}

// String returns the text that Parse reads.
func (s Script) String() string {
	var b strings.Builder
	b.WriteString("cluster")
	if s.State {
		b.WriteString(" state")
	}
	if s.DNS {
		b.WriteString(" dns")
	}
	if s.Auto > 0 {
		fmt.Fprintf(&b, " auto=%d", s.Auto)
	}
	if s.Latency > 0 {
		fmt.Fprintf(&b, " latency=%v", s.Latency)
	}
	for _, step := range s.Steps {
		fmt.Fprintf(&b, "\n%v", step)
	}
	return b.String() + "\n"
}

// String returns the step's line in a script.
func (s Step) String() string {
	words := []string{string(s.Verb)}
	if s.Duration > 0 {
		words = append(words, s.Duration.String())
	}
	return strings.Join(append(words, s.Nodes...), " ")
}
