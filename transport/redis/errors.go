package redis

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/failure"
)

// A redisError is a RESP error.
type redisError struct{ code, text string }

func (r redisError) Error() string { return r.code + " " + r.text }

// codeUnsupported is for unknown commands and scripts. On ERR, phpredis returns false instead of
// throwing, which limiters read as a count of 0.
const codeUnsupported = "UNSUPPORTED"

// errNoQuorum replaces a degraded denial that the reply cannot express.
var errNoQuorum = redisError{"TRYAGAIN", "the node has no quorum and cannot admit the request on its own"}

// A countedError was already counted by the limiter.
type countedError struct{ error }

func (e countedError) Unwrap() error { return e.error }

// replyError appends err, and counts it if it leaves a request unchecked.
func (c *conn) replyError(q *call, err error) {
	if kind, cause := classifyError(q, err); cause != nil {
		c.server.limiter.CountUnchecked(kind, cause)
	}
	if r, ok := errors.AsType[redisError](err); ok {
		c.writer.simpleError(r.code, r.text)
		return
	}
	failure := failure.Of(err)
	code := "ERR"
	switch {
	case failure.Code == codes.Internal && c.client.Err() == nil:
		c.server.Log.Error("cannot serve Redis command", "err", err)
	case errors.Is(err, cluster.ErrNotReady):
		code = "LOADING"
	case failure.RetryAfter > 0:
		code = "TRYAGAIN" // clients retry
	}
	c.writer.simpleError(code, failure.Detail)
}

// classifyError returns the kind and cause for metrics and logs, or a nil cause to skip err. It
// quotes no arguments, which may be keys or secrets.
func classifyError(q *call, err error) (kind string, cause error) {
	_, isCounted := errors.AsType[countedError](err)
	r, isRedisError := errors.AsType[redisError](err)
	switch {
	case r == errWrongPass, r == errNoAuth && q.command.affectsChecks:
		return "unauthenticated", fmt.Errorf("%w: a client sent %s without a valid token as its password",
			failure.ErrUnauthenticated, strings.ToUpper(q.command.name))
	case isCounted, r == errNoScript, !q.command.affectsChecks:
		return "", nil
	case r == errNoQuorum:
		return "undecided", fmt.Errorf("%w: %s", failure.ErrUndecided, r.text)
	case r.code == codeUnsupported:
		return "unknown-script", fmt.Errorf("%w: %s; see docs/reference/redis.md for supported libraries", failure.ErrUnsupported, r.text)
	}
	if failure := failure.Of(err); !isRedisError && failure.Code != codes.InvalidArgument {
		return failure.Type[strings.LastIndexByte(failure.Type, ':')+1:], err
	}
	if q.script != nil {
		return "bad-script-arguments",
			fmt.Errorf("%w: invalid arguments for the %s script; see the client's error for details",
				failure.ErrRequest, q.script.library)
	}
	return "bad-arguments", fmt.Errorf("%w: invalid arguments for %s; see the client's error for details",
		failure.ErrRequest, q.command.usage)
}

// replyBroken reports unreadable input and closes the connection.
func (c *conn) replyBroken(err error) {
	if errors.Is(err, errMemoryBudget) {
		c.server.limiter.CountUnchecked("large-commands", fmt.Errorf("%w: %w", failure.ErrTooLarge, err))
	} else {
		c.server.limiter.CountUnchecked("bad-protocol", fmt.Errorf("%w: %w", failure.ErrRequest, err))
	}
	c.writer.simpleError("ERR", err.Error())
	c.quit = true
}

// replyUnknown rejects an unknown command, or closes the connection for HTTP.
func (c *conn) replyUnknown(words [][]byte) {
	name, count := nameForError(words), c.server.limiter.CountUnchecked
	code := "ERR"
	switch {
	case isHTTP(words):
		count("http", fmt.Errorf("%w: a client sent HTTP to the Redis port; use the API port", failure.ErrRequest))
		c.quit = true
		return
	case isProbe(words):
	case !c.authenticated:
		count("unauthenticated", fmt.Errorf("%w: a client sent %s without a valid token as its password",
			failure.ErrUnauthenticated, nameForLog(name)))
	default:
		count(unsupported(name))
		code = codeUnsupported
	}
	if !c.authenticated {
		c.writer.simpleError(errNoAuth.code, errNoAuth.text)
		return
	}
	c.writer.simpleError(code,
		fmt.Sprintf("unknown command '%s': Noria is a rate limiter, not a database; COMMAND LIST shows the supported commands", name))
}

// isHTTP detects cross-protocol requests: any web page can make a browser send HTTP to a local
// port, and the body would run as commands.
func isHTTP(words [][]byte) bool {
	return bytes.EqualFold(words[0], []byte("POST")) || bytes.EqualFold(words[0], []byte("Host:")) ||
		len(words) == 3 && bytes.HasPrefix(words[2], []byte("HTTP/"))
}

// isProbe detects discovery and setup commands. Clients tolerate Redis's error for these, and no
// limiter depends on them.
func isProbe(words [][]byte) bool {
	switch strings.ToLower(nameForError(words)) {
	case "acl", "asking", "cluster", "commandlog", "config", "dbsize", "debug", "keys", "lastsave", "latency", "lolwut", "memory",
		"module", "monitor", "object", "psubscribe", "pubsub", "punsubscribe", "randomkey", "readonly", "readwrite", "role", "scan",
		"sentinel", "slowlog", "ssubscribe", "subscribe", "sunsubscribe", "type", "unsubscribe", "unwatch", "wait", "waitaof":
		return true
	case "function": // a limiter may load one
		return len(words) > 1 && slices.Contains([]string{"dump", "help", "list", "stats"}, strings.ToLower(nameForError(words[1:])))
	}
	return false
}

// unsupported classifies an unknown command. Each data command that limiters use has its own kind,
// so each is logged once.
func unsupported(name string) (kind string, cause error) {
	kind, help := "unknown-command", "see docs/reference/redis.md for supported libraries"
	switch lower := strings.ToLower(name); lower {
	case "get", "set":
		help = "rate-limiter-flexible needs one for its blockDuration option and its get, set and block methods; " + help
		fallthrough
	case "decr", "decrby", "exists", "expire", "expireat", "fcall", "hget", "hgetall", "hincrby", "hmget", "hmset", "hset", "incr",
		"incrby", "incrbyfloat", "lpush", "mget", "mset", "pexpire", "pexpireat", "psetex", "pttl", "rpush", "setex", "setnx", "ttl",
		"watch", "zadd", "zcard", "zcount", "zrange", "zremrangebyscore":
		kind += "-" + lower
	}
	return kind, fmt.Errorf("%w: a client sent %s, but Noria is not a database; %s", failure.ErrUnsupported, nameForLog(name), help)
}

func nameForError(words [][]byte) string { return string(words[0][:min(len(words[0]), maxNameLen)]) }

// nameForLog hides text that does not look like a command, since it may be a secret.
func nameForLog(name string) string {
	const longest = len("ZREVRANGEBYSCORE")
	name = strings.ToUpper(name)
	if name == "" || len(name) > longest ||
		strings.ContainsFunc(name, func(r rune) bool { return (r < 'A' || r > 'Z') && r != '.' && r != '_' }) {
		return "an unknown command"
	}
	return name
}
