package main

import (
	"context"
	_ "embed"
	"net"
	"strconv"

	"github.com/redis/rueidis"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// startRedis starts a primary and a replica with mutual TLS and without persistence. It returns the
// primary's address once the replica has synchronized.
func (c *comparison) startRedis(ctx context.Context, cert string) (addr string, servers []*process, err error) {
	addrs, err := launch.FreeAddrs(2)
	if err != nil {
		return "", nil, err
	}
	host, primaryPort, _ := net.SplitHostPort(addrs[0])
	_, replicaPort, _ := net.SplitHostPort(addrs[1])
	for _, s := range []struct {
		args  []string
		ready string
	}{
		{[]string{"--tls-port", primaryPort, "--repl-diskless-sync-delay", "0"}, "Ready to accept connections"},
		{[]string{"--tls-port", replicaPort, "--replicaof", host, primaryPort}, "Finished with success"},
	} {
		p, err := c.start(nil, "redis-server", append(s.args, "--bind", host, "--port", "0", "--save", "", "--dir", c.dir,
			"--dbfilename", s.args[1]+".rdb", "--tls-replication", "yes",
			"--tls-cert-file", cert, "--tls-key-file", cert, "--tls-ca-cert-file", cert)...)
		if err != nil {
			return "", nil, err
		}
		if _, err := p.find(ctx, s.ready); err != nil {
			return "", nil, err
		}
		servers = append(servers, p)
	}
	return addrs[0], servers, nil
}

func dialRedis(addr, cert string) (rueidis.Client, error) {
	config, err := clientTLS(cert)
	if err != nil {
		return nil, err
	}
	return rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, TLSConfig: config, DisableCache: true})
}

// gcra is the generic cell rate algorithm as it is usually written for Redis: one round trip for
// all keys, and Redis's clock.
//
//go:embed gcra.lua
var gcra string

// redisCheck runs the gcra script once for all rules. The client pipelines concurrent calls.
func redisCheck(client rueidis.Client, rules []rule) checkFunc {
	script := rueidis.NewLuaScript(gcra)
	var args []string
	for _, r := range rules {
		args = append(args, strconv.FormatInt(r.limit.every.Microseconds(), 10), strconv.Itoa(r.limit.burst), "1")
	}
	keys := make([]string, len(rules))
	return func(ctx context.Context, key string) (bool, error) {
		for i, r := range rules {
			keys[i] = "gcra:" + r.key(key)
		}
		result, err := script.Exec(ctx, client, keys, args).AsIntSlice()
		return len(result) == 3 && result[0] == 1, err
	}
}
