package main

import (
	"context"
	"fmt"
)

// Names of the compared services that the table of targets mentions.
const (
	redisRate  = "go-redis/redis_rate on Redis"
	redisGCRA  = "GCRA in Lua on Redis"
	envoyShape = "Go service shaped like Envoy's ratelimit, on Redis"
)

// noriaInside returns the name of the way with callers in the nodes' processes.
func noriaInside(nodes int) string { return fmt.Sprintf("Noria, %s: Node.Check", fleetOf(nodes)) }

// noriaGateways is the name of the way through nodes that hold no keys, and run in the load generator.
const noriaGateways = "Noria, 3 nodes: gateway nodes"

// noriaPublic returns the name of the way through Noria's public API.
func noriaPublic(nodes int) string {
	return fmt.Sprintf("Noria, %s: public gRPC API, one item", fleetOf(nodes))
}

// noriaClient returns the name of the way through Noria's own client, which borrows tokens.
func noriaClient(nodes int) string { return fmt.Sprintf("Noria, %s: transport/client", fleetOf(nodes)) }

// gubernatorBatching returns the name of the way to Gubernator with its default behaviour.
func gubernatorBatching(nodes int) string {
	return fmt.Sprintf("Gubernator %s, %s", gubernatorVersion, fleetOf(nodes))
}

// gubernatorGlobal returns the name of the way to Gubernator in which each node decides by the last state that it
// received.
func gubernatorGlobal(nodes int) string { return gubernatorBatching(nodes) + ": GLOBAL, inexact" }

// fleetOf formats a number of nodes.
func fleetOf(n int) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", n)
}

// readOrder returns the names of all ways, in the order of the page.
func readOrder() []string {
	return []string{
		noriaInside(1), noriaInside(3), noriaGateways, noriaClient(3), noriaPublic(1), noriaPublic(3),
		redisRate, redisGCRA, envoyShape, gubernatorBatching(1), gubernatorBatching(3), gubernatorGlobal(3),
	}
}

// fleets returns the numbers of nodes for services that can have several.
func fleets() []int { return []int{1, 3} }

// addFleets adds fleets of Noria with callers in the nodes' processes.
func (rs *remotes) addFleets(r *run) {
	for _, n := range fleets() {
		rs.add(func(ctx context.Context) ([]way, func(), error) {
			f, err := startFleet(ctx, n, embedded, nil)
			if err != nil {
				return nil, nil, err
			}
			if err := f.prime(ctx, r.options.remoteKeys); err != nil {
				f.end()
				return nil, nil, err
			}
			load := func(ctx context.Context, j job) (loaded, error) { return f.load(ctx, j, nil) }
			return []way{{name: noriaInside(n), jobs: usualJobs(), load: load}}, f.end, nil
		}, noriaInside(n))
	}
}

// addServed adds fleets of Noria that are called over gRPC.
func (rs *remotes) addServed(ctx context.Context, r *run, dir string) {
	if !r.wanted(noriaPublic(1), noriaPublic(3), noriaGateways, noriaClient(3), respNoria(1), respNoria(3)) {
		return
	}
	binary, err := r.noria(ctx, dir)
	r.skip("all of Noria that is asked over the network", err)
	if err != nil {
		return
	}
	rs.addServedRESP(binary)
	for _, n := range fleets() {
		rs.addAsked(binary, n, noriaPublic(n), func(_ context.Context, s *served) (asker, func(), error) {
			return s.ask, func() {}, nil
		})
	}
	rs.addAsked(binary, 3, noriaClient(3), func(_ context.Context, s *served) (asker, func(), error) {
		return s.clients() //nolint:contextcheck // a client gives its tokens back even after an interruption
	})
	rs.addAsked(binary, 3, noriaGateways, func(ctx context.Context, s *served) (asker, func(), error) { return s.gateways(ctx) })
}

// A connector returns an asker for a fleet, and a function that ends that asker.
type connector func(context.Context, *served) (asker, func(), error)

// addAsked adds a fleet of n nodes with one way, whose callers run in this process.
func (rs *remotes) addAsked(binary string, n int, name string, connect connector) {
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		s, err := startServed(ctx, binary, n)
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
	if !r.wanted(redisRate, redisGCRA, envoyShape, respRedis) {
		return
	}
	path, err := findRedis(ctx, r.options.redis, r.say)
	var s *redisServer
	if err == nil {
		s, err = startRedis(ctx, path)
	}
	r.skip(redisRate+"; "+redisGCRA+"; "+envoyShape+"; "+respRedis, err)
	if err != nil {
		return
	}
	r.results.Redis = s.version(ctx)
	rs.ends = append(rs.ends, s.end)
	rs.addRESP(respRedis, s.openRESP)
	for name, a := range map[string]asker{redisRate: s.libraryAsk, redisGCRA: s.scriptAsk} {
		rs.add(func(ctx context.Context) ([]way, func(), error) {
			return []way{wayFrom(name, usualJobs(), a, rs.keys, s.Pid())}, func() {}, primeKeys(ctx, a, ordinary(), rs.keys)
		}, name)
	}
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
	if !r.wanted(gubernatorBatching(1), gubernatorBatching(3), gubernatorGlobal(3)) {
		return
	}
	r.say("building gubernator, which takes minutes the first time")
	binary, err := buildGubernator(ctx, dir)
	r.skip("Gubernator", err)
	if err != nil {
		return
	}
	for _, n := range fleets() {
		rs.add(func(ctx context.Context) ([]way, func(), error) {
			g, err := startGubernators(ctx, binary, n)
			if err != nil {
				return nil, nil, err
			}
			if err := primeKeys(ctx, g.asker(batching), ordinary(), rs.keys); err != nil {
				g.end()
				return nil, nil, err
			}
			return g.ways(n, rs.keys), g.end, nil
		}, gubernatorBatching(n), gubernatorGlobal(n))
	}
}

// ways returns the ways to call n daemons.
func (g *gubernators) ways(n int, keys []string) []way {
	ways := []way{wayFrom(gubernatorBatching(n), usualJobs(), g.asker(batching), keys, g.pids()...)}
	if n > 1 {
		js := append(jobs(hot, manyCallers), jobs(over, manyCallers)...)
		ways = append(ways, wayFrom(gubernatorGlobal(n), js, g.asker(global), keys, g.pids()...))
	}
	return ways
}

// add adds a service with the names of its ways.
func (rs *remotes) add(open func(context.Context) ([]way, func(), error), names ...string) {
	rs.services = append(rs.services, service{names: names, open: open})
}
