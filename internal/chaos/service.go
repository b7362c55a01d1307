package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// ServiceConfig describes how to start the replicas of an HTTP service, and how to send them a limited request.
type ServiceConfig struct {
	// Command is the shell command that runs one replica in the foreground. It must contain {port},
	// and these are replaced:
	//
	//	{port}    a free TCP port for HTTP
	//	{name}    the replica's name in the plan, such as a
	//	{gossip}  a free HOST:PORT for gossip
	//	{seeds}   that address and those of the running replicas, separated by commas
	Command string

	// URL is the limited endpoint, such as http://127.0.0.1:{port}/orders. In URL, Headers and
	// Body, {key} stands for the caller. On Linux, each caller also has its own source address in
	// 127.0.0.0/8.
	URL     string
	Headers []string // "Name: value"
	Body    string   // if not empty, requests are POSTs

	// ReadyURL responds with 200 once a replica is ready. Default: it is ready once URL responds with anything
	// but 503, or with OneBucket once its port is open.
	ReadyURL string

	// AdmittedStatus is a status from 400 to 499, other than 429, with which the service responds to
	// admitted requests, such as 401 for a failed login. Default: every such status is an error.
	AdmittedStatus int

	// OneBucket is true if all callers share one bucket.
	OneBucket bool
}

// Service returns a Fleet of the replicas that c describes. It starts nothing yet. The service
// applies its own limits, so a plan for it has one Limit, which names the limit to expect, with a
// cost of 1.
//
// A response counts as allowed if its status is below 400 or AdmittedStatus, and as denied if it is
// 429 or 503. It counts as degraded if it is 503, or if its RateLimit header omits a limit that
// RateLimit-Policy lists.
//
// A leave fails if the other replicas log Noria's warning about a lost peer, which means that the
// replica exited without closing its node. That requires their warnings on standard output or error.
func Service(c ServiceConfig) (Fleet, error) {
	if !strings.Contains(c.Command, "{port}") {
		return nil, errors.New(`the command has no {port}, so replicas would share one port; use a command such as "PORT={port} ./shop"`)
	}
	client, err := newServiceClient(c)
	if err != nil {
		return nil, err
	}
	return &service{command: c.Command, client: client, portOffset: rand.IntN(1 << 20), replicas: map[string]*replica{}}, nil //nolint:gosec // a port is no secret
}

// A service is the Fleet of Service. It also implements Witness.
type service struct {
	command    string
	client     *serviceClient
	portOffset int // random, so that concurrent runs use different ports

	mu         sync.Mutex
	portsTried int                 // guarded by mu
	replicas   map[string]*replica // the latest process of each name; guarded by mu

	shutdowns   []shutdown   // guarded by mu
	disruptions []disruption // guarded by mu
}

// A replica is one process group of a service.
type replica struct {
	*launch.Process
	port, gossip string
	losses       lossLog
	readyAt      time.Time // zero until then; guarded by service.mu
	isStopped    bool      // by the plan; guarded by service.mu
}

// Start implements Fleet.
func (s *service) Start(ctx context.Context, name string) error {
	r, err := s.launch(ctx, name)
	if err != nil {
		return err
	}
	for {
		err := s.client.probe(ctx, r.port)
		if err == nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			r.readyAt = time.Now()
			return nil
		}
		select {
		case <-r.Ended():
			return fmt.Errorf("exited before it was ready; %s", r.Log.Tail(10))
		case <-ctx.Done():
			return fmt.Errorf("not ready on port %s: %w; %s", r.port, err, r.Log.Tail(10))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (s *service) launch(ctx context.Context, name string) (*replica, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	port, err := s.freePort(ctx)
	if err != nil {
		return nil, err
	}
	gossipPort, err := s.freePort(ctx)
	if err != nil {
		return nil, err
	}
	r := &replica{port: port, gossip: net.JoinHostPort(loopback, gossipPort)}
	seeds := []string{r.gossip}
	for _, other := range s.replicas {
		if other.Alive() && !other.isStopped {
			seeds = append(seeds, other.gossip)
		}
	}
	command := strings.NewReplacer("{port}", r.port, "{name}", name, "{gossip}", r.gossip,
		"{seeds}", strings.Join(seeds, ",")).Replace(s.command)
	r.Process, err = launch.Start(launch.Command{
		Name: name, Path: "sh", Args: []string{"-c", command}, Env: os.Environ(), WholeGroup: true,
		Keep: 10_000, // so that follow misses no line of a verbose service
	})
	if err != nil {
		return nil, err
	}
	s.replicas[name] = r
	go r.follow(context.WithoutCancel(ctx))
	return r, nil
}

// freePort returns an unused port below the ephemeral range, so that no connection takes it while
// the replica starts. s.mu must be held.
func (s *service) freePort(ctx context.Context) (string, error) {
	const first, count = 10_000, 10_000
	var err error
	for range 100 {
		s.portsTried++
		port := strconv.Itoa(first + (s.portOffset+s.portsTried)%count)
		var l net.Listener
		if l, err = new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(loopback, port)); err == nil {
			return port, l.Close()
		}
	}
	return "", fmt.Errorf("find a free port: %w", err)
}

func (s *service) replica(name string) *replica {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replicas[name]
}

// Leave implements Fleet. It ignores the exit status, which may be that of a shell.
func (s *service) Leave(ctx context.Context, name string) error {
	down := shutdown{name: name, signaled: time.Now()}
	if err := s.stop(ctx, name, syscall.SIGTERM); err != nil {
		return err
	}
	down.exited = time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.replicas {
		if !r.isStopped && !r.readyAt.IsZero() && r.readyAt.Before(down.signaled) {
			down.peers = append(down.peers, &r.losses)
		}
	}
	s.shutdowns = append(s.shutdowns, down)
	return nil
}

// Kill implements Fleet.
func (s *service) Kill(ctx context.Context, name string) error {
	s.beginDisruption(name)
	defer s.endDisruption(name)
	return s.stop(ctx, name, syscall.SIGKILL)
}

func (s *service) stop(ctx context.Context, name string, sig syscall.Signal) error {
	r := s.replica(name)
	s.mu.Lock()
	r.isStopped = true
	s.mu.Unlock()
	if !r.Alive() {
		return fmt.Errorf("%s had exited unexpectedly; %s", name, r.Log.Tail(10))
	}
	if err := r.Signal(sig); err != nil {
		return err
	}
	if _, err := r.Wait(ctx); err != nil {
		s.beginDisruption(name)
		defer s.endDisruption(name)
		r.Kill() // its name may be reused, and Close would miss it
		return err
	}
	return nil
}

// Pause implements Fleet.
func (s *service) Pause(_ context.Context, name string) error {
	s.beginDisruption(name)
	return s.replica(name).Pause()
}

// Resume implements Fleet.
func (s *service) Resume(_ context.Context, name string) error {
	defer s.endDisruption(name)
	return s.replica(name).Resume()
}

// Check implements Fleet.
func (s *service) Check(ctx context.Context, name string, c Check) (Answer, error) {
	resp, err := s.client.send(ctx, s.replica(name).port, c.Key)
	resp.Node = name
	return resp, err
}

// Crashed implements Witness.
func (s *service) Crashed() (exited []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, r := range s.replicas {
		if !r.Alive() && !r.isStopped {
			exited = append(exited, fmt.Sprintf("%s exited unexpectedly; %s", name, r.Log.Tail(10)))
		}
	}
	return exited
}

// output returns the last lines of each replica that has written any.
func (s *service) output() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.replicas)) {
		if log := s.replicas[name].Log; len(log.Lines()) > 0 {
			all = append(all, strings.TrimSpace(name+"'s "+log.Tail(3)))
		}
	}
	return all
}

// Changes implements Witness. A service does not report its members.
func (s *service) Changes() int { return 0 }

// Close implements Fleet.
func (s *service) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.replicas {
		r.Kill()
	}
	s.client.close()
	return nil
}
