package redis

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport"
)

// A refusal is an error in the form of Redis: a code and a text.
type refusal struct{ code, text string }

func (r refusal) Error() string { return r.code + " " + r.text }

// codeUnsupported is the code for unknown commands and scripts. For the code ERR, phpredis returns false instead of throwing
// an exception, and limiters read that as a count of 0.
const codeUnsupported = "UNSUPPORTED"

// errNoMajority replaces a degraded denial that the answer cannot express.
var errNoMajority = refusal{"TRYAGAIN", "the node has no quorum and cannot admit the request on its own"}

// A countedError is an error of a decision or a settlement, which the limiter has counted already.
type countedError struct{ error }

func (e countedError) Unwrap() error { return e.error }

// replyError appends err as the answer to q, and counts it if it leaves a request unjudged.
func (c *conn) replyError(q *call, err error) {
	if kind, cause := unjudgedBy(q, err); cause != nil {
		c.server.unjudged.CountUnjudged(kind, cause)
	}
	if r, ok := errors.AsType[refusal](err); ok {
		c.writer.problem(r.code, r.text)
		return
	}
	told := transport.FailureOf(err)
	code := "ERR"
	switch {
	case told.Code == codes.Internal && c.client.Err() == nil:
		c.server.Log.Error("cannot serve Redis command", "err", err)
	case errors.Is(err, cluster.ErrNotReady):
		code = "LOADING"
	case told.RetryAfter > 0:
		code = "TRYAGAIN" // clients repeat a command after this code
	}
	c.writer.problem(code, told.Detail)
}

// unjudgedBy returns the kind and the cause under which err, the answer to q, is counted and logged. The cause is nil if
// err must not be counted. It quotes no argument, because any argument may be a key or a secret.
func unjudgedBy(q *call, err error) (kind string, cause error) {
	_, isCounted := errors.AsType[countedError](err)
	r, isRefusal := errors.AsType[refusal](err)
	switch {
	case r == errWrongPass, r == errNoAuth && q.command.isNeeded:
		return "unauthenticated", fmt.Errorf("%w: a client sent %s without a valid token as its password", transport.ErrUnauthenticated, strings.ToUpper(q.command.name))
	case isCounted, r == errNoScript, !q.command.isNeeded:
		return "", nil
	case r == errNoMajority:
		return "undecided", fmt.Errorf("%w: %s", transport.ErrUndecided, r.text)
	case r.code == codeUnsupported:
		return "unknown-script", fmt.Errorf("%w: %s; see docs/reference/redis.md for supported libraries", transport.ErrUnsupported, r.text)
	}
	if told := transport.FailureOf(err); !isRefusal && told.Code != codes.InvalidArgument {
		return told.Type[strings.LastIndexByte(told.Type, ':')+1:], err
	}
	if q.script != nil {
		return "bad-script-arguments", fmt.Errorf("%w: invalid arguments for the %s script; see the client's error for details", transport.ErrRequest, q.script.library)
	}
	return "bad-arguments", fmt.Errorf("%w: invalid arguments for %s; see the client's error for details", transport.ErrRequest, q.command.usage)
}

// replyBroken answers input that cannot be read, and ends the connection.
func (c *conn) replyBroken(err error) {
	if errors.Is(err, errCrowded) {
		c.server.unjudged.CountUnjudged("large-commands", fmt.Errorf("%w: %w", transport.ErrTooLarge, err))
	} else {
		c.server.unjudged.CountUnjudged("bad-protocol", fmt.Errorf("%w: %w", transport.ErrRequest, err))
	}
	c.writer.problem("ERR", err.Error())
	c.quit = true
}

// replyUnknown answers an unknown command with an error. A line of HTTP ends the connection instead.
func (c *conn) replyUnknown(words [][]byte) {
	name, count := nameForError(words), c.server.unjudged.CountUnjudged
	code := "ERR"
	switch {
	case isHTTP(words):
		count("http", fmt.Errorf("%w: a client sent HTTP to the Redis port; use the API port", transport.ErrRequest))
		c.quit = true
		return
	case isProbe(words):
	case !c.admitted:
		count("unauthenticated", fmt.Errorf("%w: a client sent %s without a valid token as its password", transport.ErrUnauthenticated, nameForLog(name)))
	default:
		count(unsupported(name))
		code = codeUnsupported
	}
	if !c.admitted {
		c.writer.problem(errNoAuth.code, errNoAuth.text)
		return
	}
	c.writer.problem(code, fmt.Sprintf("unknown command '%s': Noria is a rate limiter, not a database; COMMAND LIST shows the supported commands", name))
}

// isHTTP reports whether the words of an unknown command are a line of an HTTP request. Any web page can make a browser send
// one to a port of its machine, and the lines of the body would run as commands.
func isHTTP(words [][]byte) bool {
	return bytes.EqualFold(words[0], []byte("POST")) || bytes.EqualFold(words[0], []byte("Host:")) ||
		len(words) == 3 && bytes.HasPrefix(words[2], []byte("HTTP/"))
}

// isProbe reports whether words are a command that clients and monitors send to learn about a server or to prepare a
// connection. They go on without it if the error is the one of Redis, and no limiter counts with it.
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

// unsupported returns the kind and the cause under which the unknown command with that name is counted. Each command with which
// limiters keep their data has a kind of its own, so that the log shows each of them once.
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
	return kind, fmt.Errorf("%w: a client sent %s, but Noria is not a database; %s", transport.ErrUnsupported, nameForLog(name), help)
}

// nameForError returns the name of an unknown command, which may have any length.
func nameForError(words [][]byte) string { return string(words[0][:min(len(words[0]), longestName)]) }

// nameForLog returns name if it looks like that of a command. Other text may be a secret that went to the wrong place.
func nameForLog(name string) string {
	const longest = len("ZREVRANGEBYSCORE")
	name = strings.ToUpper(name)
	if name == "" || len(name) > longest || strings.ContainsFunc(name, func(r rune) bool { return (r < 'A' || r > 'Z') && r != '.' && r != '_' }) {
		return "an unknown command"
	}
	return name
}
