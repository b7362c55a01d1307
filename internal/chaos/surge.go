package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/chaos/surge"
)

// A Surge is a burst or a sustained overload of LLM calls. The nodes proxy them to a mock provider,
// and charge them to ample user, team and company budgets. Plan.Rate is the rate of the steady
// calls around the surge, and Plan.Keys the number of users. Set either Burst, or Overload and For.
type Surge struct {
	// At is when the surge begins. The plan must continue for at least 15s after its end.
	At time.Duration `yaml:"at" json:"at_ns"`

	// Stream is the mean duration of a steady call or a call of the burst, up to 1m. Each takes 0.5
	// to 1.5 times as long.
	Stream time.Duration `yaml:"stream" json:"stream_ns"`

	// Burst is the number of additional calls that start concurrently, up to 4,000.
	Burst int `yaml:"burst,omitempty" json:"burst,omitempty"`

	// Overload is the offered load as a multiple of the capacity, up to 10. The capacity is
	// measured in the 5s before At. The provider completes these calls immediately, and at most
	// 4,000 are in flight.
	Overload int `yaml:"overload,omitempty" json:"overload,omitempty"`

	// For is the duration of the overload, 1s to 1m.
	For time.Duration `yaml:"for,omitempty" json:"for_ns,omitempty"`
}

func (s *Surge) check(p Plan, add func(field, format string, args ...any)) {
	isBurst := s.Burst >= 1 && s.Burst <= surge.MaxExtra && s.Overload == 0 && s.For == 0
	isOverload := s.Burst == 0 && s.Overload >= 1 && s.Overload <= 10 && s.For >= time.Second && s.For <= time.Minute
	if !isBurst && !isOverload {
		add("surge", "has burst: %d, overload: %d and for: %v, expected either a burst of 1 to %d, or an overload of 1 to 10 for 1s to 1m",
			s.Burst, s.Overload, s.For, surge.MaxExtra)
	}
	const after = surge.RecoveryTime + 5*time.Second
	if s.At < surge.ProbeTime || s.At > p.Duration-s.For-after {
		add("surge.at", "is %v, expected at least %v, and %v between the end of the surge and the end of the plan (%v)",
			s.At, surge.ProbeTime, after, p.Duration)
	}
	const maxOpen = surge.MaxStreams - 1000 // the number of open streams varies around its mean
	if open := float64(p.Rate) * s.Stream.Seconds(); s.Stream < 0 || s.Stream > time.Minute || open > maxOpen {
		add("surge.stream", "is %v, which keeps %.0f streams open at this rate, expected 0s to 1m and at most %d streams",
			s.Stream, open, maxOpen)
	}
	const maxUsers = 10_000 // each is looked up at the end
	if p.Keys > maxUsers {
		add("keys", "is %d, expected at most %d users in a plan with a surge", p.Keys, maxUsers)
	}
	if !p.State || len(p.Limits)+len(p.Steps) > 0 {
		add("surge", "has its own limits and faults: set state: true and limits: [], and remove the steps")
	}
}

// run starts the provider and the cluster, and sends the calls of r's plan.
func (s *Surge) run(ctx context.Context, r *runner, watch func(Progress)) (*History, error) {
	f, ok := r.fleet.(*persistentCluster)
	if !ok {
		return nil, errors.New("surge: expected a cluster from Serve, with State and without Networks")
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, &StartError{err}
	}
	var background sync.WaitGroup
	defer background.Wait()
	var provider surge.Provider
	server := &http.Server{Handler: &provider, ReadHeaderTimeout: MaxDuration} // gateways dial connections before they need them
	background.Go(func() { _ = server.Serve(listener) })                       // an error shows as failed calls
	defer server.Close()
	nodes, err := startGateways(ctx, r, f, listener.Addr().String())
	if err != nil {
		return nil, &StartError{err}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	r.load.base = time.Now()
	background.Go(func() { r.reportProgress(ctx, watch) })
	p := r.plan
	result := surge.Run(ctx, surge.Load{
		Rate: p.Rate, Users: p.Keys, Duration: p.Duration, Timeout: p.Timeout, Seed: p.Seed,
		At: s.At, Stream: s.Stream, Burst: s.Burst, Overload: s.Overload, For: s.For,
	}, nodes, &provider, func(c surge.Call) { r.load.tally[surgeOutcome(c)].Add(1) })

	h := r.history(nil, min(r.now(), p.Duration), result.Stopped)
	h.surge, h.Skipped, h.Errors = result, result.Skipped, result.Errors
	for _, c := range result.Calls {
		h.Records = append(h.Records, Record{Called: c.Began, Returned: c.Began + c.Latency, Outcome: surgeOutcome(c)})
	}
	return h, nil
}

// startGateways starts the cluster with the policy of a surge, and returns the nodes' addresses.
func startGateways(ctx context.Context, r *runner, f *persistentCluster, providerAddr string) (nodes []launch.Addrs, err error) {
	policy, err := surge.WritePolicy(f.config.State, providerAddr)
	if err != nil {
		return nil, err
	}
	f.config.Args = append(slices.Clone(f.config.Args), "--config", policy)
	if err := r.startCluster(ctx); err != nil {
		return nil, err
	}
	for _, n := range f.alive("") {
		nodes = append(nodes, n.Log.State().Addrs)
	}
	return nodes, nil
}

// surgeOutcome classifies c. A shed call counts as denied.
func surgeOutcome(c surge.Call) Outcome {
	switch c.Status {
	case http.StatusOK:
		return Allowed
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return Denied
	}
	return Failed
}

// verifySurge is Judge for a plan with a Surge.
func verifySurge(h *History) Verdict {
	v := Verdict{Stopped: h.Stopped, Seconds: h.Took.Seconds(), Requests: tallyOf(h), Plan: h.Plan}
	for _, f := range h.surge.Verify() {
		v.Promises = append(v.Promises, Promise{Name: f.Name, Bound: f.Bound, Seen: f.Seen, Kept: f.Held})
	}
	v.Promises = append(v.Promises, (&checker{History: h}).verifyNoExits())
	v.Kept = !slices.ContainsFunc(v.Promises, func(p Promise) bool { return !p.Kept })
	if h.Skipped > 0 {
		v.Notes = append(v.Notes, fmt.Sprintf("skipped %s, because too many were in flight", plural(int(h.Skipped), "call")))
	}
	v.Notes = append(v.Notes, h.Crashed...)
	return v
}
