package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/e2e/internal/launch"
)

// Names of the ways over Redis' protocol. -only RESP selects them.
const (
	respPrefix = "RESP: "
	respRedis  = respPrefix + "Redis, GCRA in Lua"
	respCrab   = respPrefix + "throttlecrab"
)

// respNoria returns the name of the way over Redis' protocol to Noria.
func respNoria(nodes int) string { return respPrefix + "Noria, " + fleetOf(nodes) }

// respOrder returns the names of all ways over Redis' protocol, in the order of the page.
func respOrder() []string {
	return []string{respNoria(1), respNoria(3), respRedis, respCrab}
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
	for _, nodes := range fleets() {
		rs.addRESP(respNoria(nodes), func(ctx context.Context) (*respServer, []int, func(), error) {
			s, err := startServed(ctx, binary, nodes)
			if err != nil {
				return nil, nil, nil, err
			}
			asked := &respServer{command: throttle("CL.THROTTLE", ordinary()), allowed: ":0\r\n"}
			for _, a := range s.addrs {
				asked.addrs = append(asked.addrs, a.Redis)
			}
			return asked, s.pids(), s.end, nil
		})
	}
}

// throttle returns the words of a command for the limit l. name is redis-cell's command or another one with the same arguments.
func throttle(name string, l limit) []string {
	return []string{name, keyWord, strconv.Itoa(l.burst - 1), strconv.Itoa(int(time.Hour / l.every)), "3600"}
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

// addThrottlecrab adds throttlecrab's server, if it is on the PATH.
func (rs *remotes) addThrottlecrab(ctx context.Context, r *run) {
	if !r.wanted(respCrab) {
		return
	}
	path, err := exec.LookPath("throttlecrab-server")
	if err != nil {
		r.skip(respCrab, errors.New("there is no throttlecrab-server on the PATH; cargo install throttlecrab-server installs one, and needs protoc"))
		return
	}
	r.results.Throttlecrab = crabVersion(ctx, path)
	rs.addRESP(respCrab, func(ctx context.Context) (*respServer, []int, func(), error) {
		addrs, err := launch.FreeAddrs(1)
		if err != nil {
			return nil, nil, nil, err
		}
		host, port, _ := net.SplitHostPort(addrs[0]) // the address of a listener always has a port
		p, err := startProcess(path, "--redis", "--redis-host", host, "--redis-port", port)
		if err != nil {
			return nil, nil, nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if err := p.WaitPort(ctx, addrs[0]); err != nil {
			p.Kill()
			return nil, nil, nil, fmt.Errorf("port %s: %w", port, err)
		}
		return &respServer{addrs: addrs, command: throttle("THROTTLE", ordinary()), allowed: ":1\r\n"}, []int{p.Pid()}, p.Kill, nil
	})
}

// crabVersion returns the version of the throttlecrab-server at path.
func crabVersion(ctx context.Context, path string) string {
	out, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(strings.TrimPrefix(string(out), "throttlecrab-server"))
}
