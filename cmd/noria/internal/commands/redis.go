package commands

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/redis"
)

// openRedis returns the door of --redis, with the guards of the API.
func (s *server) openRedis(l *limiter, _ api.Config) (door, error) {
	config := redis.Config{Gate: s.intake.gate, Log: s.log}
	if g, closed := s.locks.apiGuard(); closed {
		config.Tokens, config.Admin = g.Tokens, g.Admin
	}
	if s.locks.apiPair != nil {
		config.Greet = s.locks.greetTLS()
	}
	server := redis.New(s.counted("redis", l), config)
	return door{serve: server.Serve, stop: server.Shutdown}, nil
}

// greetTLS returns a function that does the TLS handshake of a connection, and reports whether the client has a valid
// certificate. Such a client needs no password.
func (k *locks) greetTLS() func(net.Conn) (net.Conn, bool, error) {
	config := k.apiPair.Config()
	k.apiClients.Ask(config, k.apiTokens == nil)
	return func(raw net.Conn) (net.Conn, bool, error) {
		c := tls.Server(raw, config)
		if err := c.HandshakeContext(context.Background()); err != nil {
			return nil, false, err
		}
		return k.apiClients.Conn(c), len(c.ConnectionState().VerifiedChains) > 0, nil
	}
}
