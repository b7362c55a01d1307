package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The first section of the results measures a service with many users under ordinary limits. Each instance of the service is a
// process of a fleet. The setups differ only in the limiter that these processes call.

const (
	userCount   = 100_000
	userRate    = 1000 // requests a second at the fixed rate, of all instances together
	userCallers = 240  // requests in flight, at most, of all instances together
)

// Setups, by the limiter that the instances call.
const (
	unlimited = "generator" // none: this measures the cost of the load itself
	embedded  = "embedded"  // a node of their own
	scripted  = "script"    // Redis with a replica
	proxied   = "proxy"     // noria serve as a reverse proxy, one for each instance
)

// usersWay returns the name of a setup with n instances.
func usersWay(setup string, n int) string { return fmt.Sprintf("Users, %s: %s", fleetOf(n), setup) }

// A rule is one of the limits of a request.
type rule struct {
	limit limit
	key   func(user string) string // returns the key of a user's bucket
}

// alone returns the rules of a request whose only limit is l.
func alone(l limit) []rule { return []rule{{l, func(user string) string { return user }}} }

// userRules returns the limits of a user, of the user's address, and of the user's tenant. Noria lends the tokens of none.
func userRules() []rule {
	return append(alone(limit{name: "user", every: time.Minute / 100, burst: 100}),
		rule{limit{name: "address", every: time.Hour / 1000, burst: 1000}, func(user string) string { return "address:" + user[len("tenant:0000/user:"):] }},
		rule{limit{name: "tenant", every: time.Hour / 100_000, burst: 100_000}, func(user string) string { return user[:len("tenant:0000")] }},
	)
}

// userJobs returns a job at the fixed rate for each workload, and then one at the highest rate for each. In this order no backlog
// of replicas or expired keys is left over for the fixed rate.
func userJobs(loads ...string) []job {
	var fixed, highest []job
	for _, load := range loads {
		j := jobs(load, userCallers)[0]
		highest = append(highest, j)
		j.Rate = userRate
		fixed = append(fixed, j)
	}
	return append(fixed, highest...)
}

// A setup starts the servers for n instances. It returns the servers that it has started, also with an error, and the address for
// each instance to call.
type setup func(ctx context.Context, n int) (servers []*process, addrs []string, err error)

// noServers is the setup of instances that call no other process.
func noServers(context.Context, int) ([]*process, []string, error) { return nil, nil, nil }

// addUsers adds all setups at all sizes. It keeps its files in dir.
func (rs *remotes) addUsers(ctx context.Context, r *run, dir string) {
	for _, n := range r.options.instances {
		rs.addSetup(r, unlimited, n, noServers, userJobs(noLimit)[:1])
		rs.addSetup(r, embedded, n, noServers, userJobs(oneLimit, threeLimits))
		rs.addSetup(r, scripted, n, r.redisWithReplica, userJobs(oneLimit, threeLimits))
		if r.wanted(usersWay(proxied, n)) {
			rs.addSetup(r, proxied, n, rs.proxies(ctx, r, dir), userJobs(noLimit, oneLimit, threeLimits))
		}
	}
}

// addSetup adds n instances with their servers as a service.
func (rs *remotes) addSetup(r *run, name string, n int, start setup, js []job) {
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		servers, addrs, err := start(ctx, n)
		var f fleet
		if err == nil {
			f, err = startFleet(ctx, n, name, addrs)
		}
		end := func() { endAll(slices.Concat(f, servers)) }
		if err == nil && name != unlimited { // opens the connections, and lets the gossip about the joins end
			_, err = f.load(ctx, js[0].sized(r.options, 0), nil)
		}
		if err != nil {
			end()
			return nil, nil, err
		}
		load := func(ctx context.Context, j job) (loaded, error) { return f.load(ctx, j, pidsOf(servers)) }
		return []way{{name: usersWay(name, n), jobs: js, load: load}}, end, nil
	}, usersWay(name, n))
}

// redisWithReplica is the setup of a Redis with one replica, to which it copies its changes without waiting, as a holder does.
func (r *run) redisWithReplica(ctx context.Context, n int) ([]*process, []string, error) {
	path, err := findRedis(ctx, r.options.redis, r.say)
	if err != nil {
		return nil, nil, err
	}
	primary, servers, err := startRedisPair(ctx, path, nil, nil)
	if primary == nil {
		return nil, nil, err
	}
	defer primary.client.Close()
	r.results.Redis = primary.version(ctx)
	return servers, slices.Repeat([]string{primary.addr}, n), err
}

// startRedisPair starts a Redis and its replica, each with further arguments. It returns what it has started, also with an error.
func startRedisPair(ctx context.Context, path string, ofPrimary, ofReplica []string) (primary *redisServer, servers []*process, err error) {
	primary, err = startRedis(ctx, path, append(ofPrimary, "--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0")...)
	if err != nil {
		return nil, nil, err
	}
	host, port, _ := strings.Cut(primary.addr, ":")
	replica, err := startRedis(ctx, path, append(ofReplica, "--replicaof", host, port, "--repl-diskless-load", "swapdb")...)
	if err != nil {
		return primary, []*process{primary.process}, err
	}
	defer replica.client.Close()
	return primary, []*process{primary.process, replica.process}, retry(ctx, func() error {
		info, err := primary.client.Info(ctx, "replication").Result()
		if err == nil && !strings.Contains(info, "state=online") {
			return errors.New("the replica of Redis is not online")
		}
		return err
	})
}
