package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/transport/noria"
)

// instanceCommand runs a pod. Its arguments are a setup, the address of the server to call or an
// optional gossip seed, and the certificate file.
const instanceCommand = "instance"

type podRequest struct {
	Do  string `json:"do"` // "status", "warm", "run", or "tell" (return the results)
	Job job    `json:"job"`
}

type podResponse struct {
	Reply string `json:"reply"` // the request's Do
	Err   string `json:"err,omitempty"`

	// Set by status, if the process embeds a node.
	Gossip string `json:"gossip,omitempty"`
	View   view   `json:"view,omitzero"`

	// Set by "tell".
	Tally *loadgen.Tally `json:"tally,omitempty"`
	Took  time.Duration  `json:"took,omitempty"`
}

// serveInstance responds to each JSON line on stdin with one on stdout.
func serveInstance(ctx context.Context, args []string, stdout io.Writer) error {
	if len(args) != 3 {
		return errors.New("want a setup, an address, which may be empty, and a certificate file")
	}
	var pod instance
	if err := pod.connect(ctx, args[0], args[1], args[2]); err != nil {
		return err
	}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(stdout)
	for {
		var o podRequest
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		r, err := pod.handle(ctx, o)
		if err != nil {
			r.Err = err.Error()
		}
		r.Reply = o.Do
		if err := out.Encode(r); err != nil {
			return err
		}
	}
}

// An instance is the state of one load-generating pod.
type instance struct {
	checkFor func([]rule) checkFunc
	fleet    *noria.Fleet // nil unless the process embeds a node
	users    []string
	callers  callers
	limits   int // of the job that callers were made for
	work     int // of the current job
	took     time.Duration
}

// connect opens the limiter of the named setup, which lasts as long as the process.
func (in *instance) connect(ctx context.Context, setup, addr, cert string) (err error) {
	switch setup {
	case unlimited:
		in.checkFor = func([]rule) checkFunc { return func(context.Context, string) (bool, error) { return true, nil } }
	case embedded:
		var random []byte // the pods share this file, so it can be their secret
		if random, err = os.ReadFile(cert); err != nil {
			return err
		}
		in.fleet, err = noria.Start(ctx, noria.Config{
			Join: strings.Fields(addr), Listen: "127.0.0.1:0", Secret: fmt.Sprintf("%x", sha256.Sum256(random)),
			Node: cluster.Config{Label: label},
		})
		in.checkFor = func(rules []rule) checkFunc { return embeddedCheck(in.fleet, rules) }
	case scripted:
		var client rueidis.Client
		client, err = dialRedis(addr, cert)
		in.checkFor = func(rules []rule) checkFunc { return redisCheck(client, rules) }
	case sidecar:
		var conn *grpc.ClientConn
		conn, err = dialGubernator(addr, cert)
		in.checkFor = func(rules []rule) checkFunc { return gubernatorCheck(conn, rules) }
	default:
		return fmt.Errorf("there is no setup %q", setup)
	}
	return err
}

func (in *instance) handle(ctx context.Context, o podRequest) (r podResponse, err error) {
	switch j := o.Job; o.Do {
	case "status":
		r = in.status()
	case "warm":
		in.prepare(j)
		_, err = in.callers.run(ctx, j, j.warmup())
		in.callers.drain()
	case "run":
		if j.Rate > 0 {
			in.took, err = in.callers.run(ctx, j, j.For)
		} else {
			in.took = in.callers.runClosedLoop(ctx, 8*j.For, j.Each)
		}
	case "tell":
		r = podResponse{Tally: new(in.callers.drain()), Took: in.took}
	default:
		err = fmt.Errorf("unknown request %q", o.Do)
	}
	return r, err
}

// prepare sets up the callers for j. It reuses keys and callers, because new ones in each slice
// would cause garbage collections.
func (in *instance) prepare(j job) {
	in.work = j.Work
	if in.users == nil {
		in.users = newKeySet(userCount).list()
		runtime.GC()
	}
	if j.Limits == in.limits {
		return
	}
	in.limits = j.Limits
	in.callers = newCallers(j, func() checkFunc {
		check := in.checkFor(userRules()[:j.Limits])
		return func(ctx context.Context, key string) (bool, error) {
			allowed, err := check(ctx, key)
			work(in.work)
			return allowed, err
		}
	}, in.users)
}

// status returns the node's address and its view of the cluster.
func (in *instance) status() podResponse {
	if in.fleet == nil {
		return podResponse{}
	}
	s := in.fleet.Node().Status()
	v := view{Epoch: s.Epoch, Held: s.Partitions}
	for _, m := range s.Members {
		v.Shares = append(v.Shares, m.Partitions)
	}
	return podResponse{Gossip: in.fleet.Addr(), View: v}
}

// embeddedCheck calls n once for all rules, and treats a degraded decision as an error. The result
// is not safe for concurrent use.
func embeddedCheck(n *noria.Fleet, rules []rule) checkFunc {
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
