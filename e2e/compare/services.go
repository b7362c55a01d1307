package main

import (
	"context"
	"fmt"
)

// clusterSize is the number of nodes of Noria and Gubernator in the peak throughput benchmark.
const clusterSize = 3

// Candidates of the peak throughput benchmark.
const (
	noriaInside        = "Noria, 3 nodes: Node.Check"    // callers run in the nodes' processes
	noriaGateways      = "Noria, 3 nodes: gateway nodes" // nodes in the load generator that hold no keys
	noriaClient        = "Noria, 3 nodes: transport/client"
	noriaPublic        = "Noria, 3 nodes: public gRPC API, one item"
	redisRate          = "go-redis/redis_rate on Redis"
	envoyShape         = "Go service shaped like Envoy's ratelimit, on Redis"
	gubernatorBatching = "Gubernator " + gubernatorVersion + ", 3 nodes" // default behavior
	gubernatorGlobal   = gubernatorBatching + ": GLOBAL, inexact"        // each node decides from its last known state
)

// fleetOf formats a number of nodes.
func fleetOf(n int) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", n)
}

// readOrder returns the names of all ways, in the order of the page.
func readOrder() []string {
	return []string{noriaInside, noriaGateways, noriaClient, noriaPublic, redisRate, envoyShape, gubernatorBatching, gubernatorGlobal}
}

// addEmbedded adds a Noria cluster with callers in the nodes' processes.
func (rs *remotes) addEmbedded(r *run) {
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		f, err := startFleet(ctx, clusterSize, embedded, nil)
		if err != nil {
			return nil, nil, err
		}
		if err := f.prime(ctx, r.options.remoteKeys); err != nil {
			f.end()
			return nil, nil, err
		}
		load := func(ctx context.Context, j job) (loaded, error) { return f.load(ctx, j, nil) }
		return []way{{name: noriaInside, jobs: usualJobs(), load: load}}, f.end, nil
	}, noriaInside)
}

// addServed adds fleets of Noria that are called over gRPC.
func (rs *remotes) addServed(ctx context.Context, r *run, dir string) {
	if !r.wanted(noriaPublic, noriaGateways, noriaClient, respNoria(1), respNoria(3)) {
		return
	}
	binary, err := r.noria(ctx, dir)
	r.skip("all of Noria that is asked over the network", err)
	if err != nil {
		return
	}
	rs.addServedRESP(binary)
	rs.addAsked(binary, noriaPublic, func(_ context.Context, s *served) (asker, func(), error) {
		return s.ask, func() {}, nil
	})
	rs.addAsked(binary, noriaClient, func(_ context.Context, s *served) (asker, func(), error) {
		return s.clients() //nolint:contextcheck // a client gives its tokens back even after an interruption
	})
	rs.addAsked(binary, noriaGateways, func(ctx context.Context, s *served) (asker, func(), error) { return s.gateways(ctx) })
}

// A connector returns an asker for a fleet, and a function that ends that asker.
type connector func(context.Context, *served) (asker, func(), error)

// addAsked adds a fleet with one way, whose callers run in this process.
func (rs *remotes) addAsked(binary, name string, connect connector) {
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		s, err := startServed(ctx, binary, clusterSize)
		if err != nil {
			return nil, nil, err
		}
		if err := primeKeys(ctx, s.ask, ordinary(), rs.keys); err != nil {
			s.end()
			return nil, nil, err
		}
		ask, disconnect, err := connect(ctx, s)
		if err != nil {
			s.end()
			return nil, nil, err
		}
		return []way{wayFrom(name, usualJobs(), ask, rs.keys, s.pids()...)}, func() { disconnect(); s.end() }, nil
	}, name)
}

// addRedis adds the services that use Redis, which runs during the whole run.
func (rs *remotes) addRedis(ctx context.Context, r *run) {
	if !r.wanted(redisRate, envoyShape, respRedis) {
		return
	}
	path, err := findRedis(ctx, r.options.redis, r.say)
	var s *redisServer
	if err == nil {
		s, err = startRedis(ctx, path)
	}
	r.skip(redisRate+"; "+envoyShape+"; "+respRedis, err)
	if err != nil {
		return
	}
	r.results.Redis = s.version(ctx)
	rs.ends = append(rs.ends, s.end)
	rs.addRESP(respRedis, s.openRESP)
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		ways := []way{wayFrom(redisRate, usualJobs(), s.libraryAsk, rs.keys, s.Pid())}
		return ways, func() {}, primeKeys(ctx, s.libraryAsk, ordinary(), rs.keys)
	}, redisRate)
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		e, err := startEnvoy(ctx, s.addr)
		if err != nil {
			return nil, nil, err
		}
		if err := primeKeys(ctx, e.ask, ordinary(), rs.keys); err != nil {
			e.end()
			return nil, nil, err
		}
		return []way{wayFrom(envoyShape, usualJobs(), e.ask, rs.keys, s.Pid(), e.Pid())}, e.end, nil
	}, envoyShape)
}

// addGubernator adds Gubernator.
func (rs *remotes) addGubernator(ctx context.Context, r *run, dir string) {
	if !r.wanted(gubernatorBatching, gubernatorGlobal) {
		return
	}
	r.say("building gubernator, which takes minutes the first time")
	binary, err := buildGubernator(ctx, dir)
	r.skip("Gubernator", err)
	if err != nil {
		return
	}
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		g, err := startGubernators(ctx, binary, clusterSize)
		if err != nil {
			return nil, nil, err
		}
		if err := primeKeys(ctx, g.asker(batching), ordinary(), rs.keys); err != nil {
			g.end()
			return nil, nil, err
		}
		return []way{
			wayFrom(gubernatorBatching, usualJobs(), g.asker(batching), rs.keys, g.pids()...),
			wayFrom(gubernatorGlobal, jobs(over, manyCallers), g.asker(global), rs.keys, g.pids()...),
		}, g.end, nil
	}, gubernatorBatching, gubernatorGlobal)
}

// add adds a service with the names of its ways.
func (rs *remotes) add(open func(context.Context) ([]way, func(), error), names ...string) {
	rs.services = append(rs.services, service{names: names, open: open})
}
