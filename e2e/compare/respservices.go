package main

import (
	"context"
	"strconv"
	"time"
)

// Names of the ways over Redis' protocol. -only RESP selects them.
const (
	respPrefix = "RESP: "
	respRedis  = respPrefix + "Redis, GCRA in Lua"
)

// respNoria returns the name of the way over Redis' protocol to Noria.
func respNoria(nodes int) string { return respPrefix + "Noria, " + fleetOf(nodes) }

// respOrder returns the names of all ways over Redis' protocol, in the order of the page.
func respOrder() []string {
	return []string{respNoria(1), respNoria(3), respRedis}
}

// respJobs returns the jobs of services over Redis' protocol.
func respJobs() []job { return append(jobs(spread, 1, manyCallers), jobs(piped, 1, manyCallers)...) }

// addRESP adds a service that is asked over Redis' protocol. open returns it with its processes, and a function that
// ends them.
func (rs *remotes) addRESP(name string, open func(context.Context) (*respServer, []int, func(), error)) {
	rs.add(func(ctx context.Context) ([]way, func(), error) {
		s, pids, end, err := open(ctx)
		if err != nil {
			return nil, nil, err
		}
		if err := s.prime(ctx, rs.keys); err != nil {
			end()
			return nil, nil, err
		}
		load := func(ctx context.Context, j job) (loaded, error) { return s.load(ctx, j, rs.keys, pids) }
		return []way{{name: name, jobs: respJobs(), load: load}}, end, nil
	}, name)
}

// addServedRESP adds fleets of the binary of noria that are asked over Redis' protocol.
func (rs *remotes) addServedRESP(binary string) {
	for _, nodes := range []int{1, 3} {
		rs.addRESP(respNoria(nodes), func(ctx context.Context) (*respServer, []int, func(), error) {
			s, err := startServed(ctx, binary, nodes)
			if err != nil {
				return nil, nil, nil, err
			}
			asked := &respServer{command: throttle(ordinary()), allowed: ":0\r\n"}
			for _, a := range s.addrs {
				asked.addrs = append(asked.addrs, a.Redis)
			}
			return asked, s.pids(), s.end, nil
		})
	}
}

// throttle returns the CL.THROTTLE command for the limit l.
func throttle(l limit) []string {
	return []string{"CL.THROTTLE", keyWord, strconv.Itoa(l.burst - 1), strconv.Itoa(int(time.Hour / l.every)), "3600"}
}

// openRESP returns s as a service whose callers run the script gcra.
func (s *redisServer) openRESP(ctx context.Context) (*respServer, []int, func(), error) {
	sum, err := s.client.ScriptLoad(ctx, gcra).Result()
	if err != nil {
		return nil, nil, nil, err
	}
	l := ordinary()
	words := []string{"EVALSHA", sum, "1", keyWord, strconv.FormatInt(l.every.Microseconds(), 10), strconv.Itoa(l.burst), "1"}
	return &respServer{addrs: []string{s.addr}, command: words, allowed: ":1\r\n"}, []int{s.Pid()}, func() {}, nil
}
