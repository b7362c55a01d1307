package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/transport/noria"
)

// An instance is a process with callers, like an instance of a service that limits its requests. The tool controls it by lines on
// its standard input. The process answers each with one line.

// instanceCommand is the first argument that makes this program such a process. The name of a setup follows, and an address: that of
// the server to call, or the gossip address to join, which may be empty.
const instanceCommand = "instance"

// An order is a command to such a process.
type order struct {
	Do  string `json:"do"` // "status", "prime", or a step of a load: "warm", "run", "tell"
	Job job    `json:"job"`
}

// A report is the answer to an order.
type report struct {
	Reply string `json:"reply"` // Do of the order
	Err   string `json:"err,omitempty"`

	// Set by status, if the process embeds a node.
	Gossip string `json:"gossip,omitempty"`
	View   view   `json:"view,omitzero"`

	// Set by tell.
	Tally *loadgen.Tally `json:"tally,omitempty"`
	Took  time.Duration  `json:"took,omitempty"`
}

// serveInstance carries out the orders on stdin until it ends. It writes the answers to stdout.
func serveInstance(ctx context.Context, args []string, stdin io.Reader, stdout io.Writer) error {
	if len(args) != 2 {
		return errors.New("want the name of a setup and an address, which may be empty")
	}
	var asked instance
	if err := asked.connect(ctx, args[0], args[1]); err != nil {
		return err
	}
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	for {
		var o order
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		r, err := asked.obey(ctx, o)
		if err != nil {
			r.Err = err.Error()
		}
		r.Reply = o.Do
		if err := out.Encode(r); err != nil {
			return err
		}
	}
}

// An instance has the state of such a process.
type instance struct {
	askFor  func([]rule) ask
	fleet   *noria.Fleet // nil unless the process embeds a node
	users   []string
	callers callers
	load    string // the workload of callers
	took    time.Duration
}

// connect opens the limiter of the named setup, which lasts as long as the process.
func (in *instance) connect(ctx context.Context, setup, addr string) (err error) {
	switch setup {
	case unlimited:
		in.askFor = func([]rule) ask { return func(context.Context, string) (bool, error) { return true, nil } }
	case embedded:
		in.fleet, err = noria.Start(ctx, noria.Config{Join: strings.Fields(addr), Listen: "127.0.0.1:0", Node: cluster.Config{Label: label}})
		in.askFor = func(rules []rule) ask { return insideAsk(in.fleet, rules) }
	case scripted:
		var client rueidis.Client
		client, err = rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true})
		in.askFor = func(rules []rule) ask { return pipelinedAsk(client, rules) }
	case sidecar:
		var conn *grpc.ClientConn
		conn, err = dialGubernator(addr)
		in.askFor = func(rules []rule) ask { return gubernatorAsk(conn, rules, batching) }
	default:
		return fmt.Errorf("there is no setup %q", setup)
	}
	return err
}

// obey carries out o.
func (in *instance) obey(ctx context.Context, o order) (report, error) {
	j := o.Job
	asker := func(int, limit) ask { return in.askFor(j.rules()) }
	switch o.Do {
	case "status":
		return in.status(), nil
	case "prime":
		return report{}, primeKeys(ctx, asker, ordinary(), j.keys())
	case "warm":
		if !j.ofUsers() || j.Load != in.load { // new callers in each slice would cause garbage collections
			in.callers, in.load = newCallers(j, asker, in.keys(j)), j.Load
		}
		defer in.callers.forget()
		if j.Rate > 0 {
			return report{}, in.callers.arrive(ctx, j, j.warmup())
		}
		in.callers.ask(ctx, j.warmup(), endless)
		return report{}, nil
	case "run":
		if j.Rate > 0 {
			in.took = j.For
			return report{}, in.callers.arrive(ctx, j, j.For)
		}
		in.took = in.callers.ask(ctx, 8*j.For, j.Each)
		return report{}, nil
	case "tell":
		defer in.callers.forget()
		return report{Tally: new(in.callers.sum()), Took: in.took}, nil
	}
	return report{}, fmt.Errorf("%q is nothing that an instance does", o.Do)
}

// keys returns the keys of j. It makes those of the users only once, because that leaves garbage to collect.
func (in *instance) keys(j job) []string {
	if !j.ofUsers() {
		return j.keys()
	}
	if in.users == nil {
		in.users = j.keys()
		runtime.GC()
	}
	return in.users
}

// status returns the node's address and its view of the cluster.
func (in *instance) status() report {
	if in.fleet == nil {
		return report{}
	}
	s := in.fleet.Node().Status()
	v := view{Epoch: s.Epoch, Held: s.Partitions}
	for _, m := range s.Members {
		v.Shares = append(v.Shares, m.Partitions)
	}
	return report{Gossip: in.fleet.Addr(), View: v}
}

// A checker is a node in this process.
type checker interface {
	Check(context.Context, bucket.Request) (bucket.Decision, error)
	CheckAll(context.Context, []bucket.Request) (bucket.Decisions, error)
}

// insideAsk returns an ask function that calls n once for all rules. An answer without a holder is an error. Only one caller may
// use the function.
func insideAsk(n checker, rules []rule) ask {
	requests := make([]bucket.Request, len(rules))
	for i, r := range rules {
		requests[i] = bucket.Request{Limit: r.limit.bucket(), Cost: 1}
	}
	return func(ctx context.Context, key string) (bool, error) {
		for i, r := range rules {
			requests[i].Key = r.key(key)
		}
		if len(requests) == 1 {
			d, err := n.Check(ctx, requests[0])
			if err == nil && d.Degraded {
				err = errDegraded
			}
			return d.Allowed, err
		}
		ds, err := n.CheckAll(ctx, requests)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(ds, func(d bucket.Decision) bool { return d.Degraded }) {
			err = errDegraded
		}
		return ds.Allowed(), err
	}
}

var errDegraded = errors.New("answered without the holder")
