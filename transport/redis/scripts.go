package redis

import (
	"crypto/sha1" //nolint:gosec // by which Redis names scripts
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// A script is a Lua script with which a library limits requests in Redis. The node does not run it, but gives the
// same answers.
type script struct {
	library string
	keys    int
	least   int // minimum number of arguments
	read    func(a *ask, key []byte, args [][]byte) error
	reply   func(w *writer, a *ask)

	deniesByCount bool // the only form of a denial is a count above the limit, for which the library may block the key
}

// newScripts returns the supported scripts by their SHA-1 in hexadecimal. Libraries rarely change their scripts, so
// one entry serves many versions.
func newScripts() map[string]*script {
	allowN := &script{"redis_rate", 1, 4, readRedisRate, replyRedisRate, false}
	allowAtMost := &script{"redis_rate", 1, 4, readRedisRateAtMost, replyRedisRate, false}
	spring := &script{"Spring Cloud Gateway", 2, 4, readSpring, replySpring, false}
	flexible := &script{"rate-limiter-flexible", 1, 4, readFlexible, replyFlexible, true}
	return map[string]*script{
		"ed56c8a55853f0875fb1b3ec6a5f0d599ae50fb7": allowN,      // redis_rate 9.0
		"f52a5b566060d79fd321d695df55bc918339c4aa": allowN,      // 9.1 and 10
		"879df209aa81c6045299275bd92eddc98dc3ba7d": allowAtMost, // 9.0
		"054143318f521948424aa25df61d7f7ba835a9d7": allowAtMost, // 9.1 and 10
		"76a566c51f92d8f643d16e0ef0101663d5380dba": spring,      // Spring Cloud Gateway 3
		"775635cca91092477cbcee85fd800accb6adc4b2": spring,      // 4
		"0ad5736ed1c04aae6ec194376c784b89b8c08a7a": spring,      // 5
		"a1de965f42e177aa339706bd580f049065eca79a": flexible,    // rate-limiter-flexible 2 to 11, RateLimiterRedis
		"0aa93fe6a34317527000a66828426c0ae2104618": flexible,    // and RateLimiterValkey
		"6370ccec6af5c40163f676dde54c68fb5372ffd6": flexible,    // and RateLimiterValkeyGlide
	}
}

// scriptCommands returns the commands that run scripts.
func scriptCommands() []command {
	all := []command{{name: "script", usage: "SCRIPT LOAD script, EXISTS sha1 [sha1 ...], FLUSH", least: 2, run: onScript}}
	for _, name := range []string{"eval", "evalsha", "eval_ro", "evalsha_ro"} {
		usage := strings.ToUpper(name) + " script number-of-keys key [key ...] argument [argument ...]"
		all = append(all, command{name: name, usage: usage, least: 4, ask: readScript, reply: func(w *writer, q *call) { q.script.reply(w, &q.ask) }})
	}
	return all
}

// digestOf returns the SHA-1 of a script in hexadecimal.
func digestOf(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // see the import
	return hex.EncodeToString(sum[:])
}

func errScript(digest string) error {
	return refusal{"ERR", "Noria runs no scripts. It answers in place of those of redis_rate, Spring Cloud Gateway and rate-limiter-flexible, and this one, " + digest + ", is none of them"}
}

// readScript reads EVAL and EVALSHA.
func readScript(c *conn, q *call) error {
	if strings.HasPrefix(q.command.name, "evalsha") {
		if q.script = c.server.scriptOf(q.words[1]); q.script == nil { // the client then sends the script itself, and gets errScript
			return refusal{"NOSCRIPT", "No matching script. Please use EVAL."}
		}
	} else {
		digest := digestOf(q.words[1])
		if q.script = c.server.scripts[digest]; q.script == nil {
			return errScript(digest)
		}
	}
	keys, err := parseNumber(q.words[2])
	if err != nil {
		return err
	}
	rest := q.words[3:]
	if keys != int64(q.script.keys) || len(rest) < q.script.keys+q.script.least {
		return refusal{"ERR", fmt.Sprintf("the script of %s wants %d keys and %d arguments", q.script.library, q.script.keys, q.script.least)}
	}
	return q.script.read(&q.ask, rest[0], rest[keys:])
}

// scriptOf returns the script with that SHA-1 in hexadecimal, or nil if there is none.
func (s *Server) scriptOf(digest []byte) *script {
	var lower [2 * sha1.Size]byte
	if len(digest) != len(lower) {
		return nil
	}
	for i, b := range digest {
		lower[i] = lowerOf(b)
	}
	return s.scripts[string(lower[:])]
}

// onScript answers SCRIPT, with which some clients load scripts before they run them.
func onScript(c *conn, words [][]byte) error {
	switch part := strings.ToLower(string(words[1])); {
	case part == "load" && len(words) == 3:
		digest := digestOf(words[2])
		if c.server.scripts[digest] == nil {
			return errScript(digest)
		}
		c.writer.text(digest)
	case part == "exists" && len(words) > 2:
		c.writer.array(len(words) - 2)
		for _, w := range words[2:] {
			known := int64(0)
			if c.server.scriptOf(w) != nil {
				known = 1
			}
			c.writer.integer(known)
		}
	case part == "flush":
		return replyOK(c)
	default:
		return refusal{"ERR", "unknown subcommand or wrong number of arguments for 'script'; want LOAD, EXISTS or FLUSH"}
	}
	return nil
}

// readRedisRate reads the arguments of redis_rate: burst, rate, period in seconds, cost.
func readRedisRate(a *ask, key []byte, args [][]byte) error {
	burst, err := parseNumber(args[0])
	if err != nil {
		return err
	}
	rate, err := parseNumber(args[1])
	if err != nil {
		return err
	}
	seconds, err := strconv.ParseFloat(string(args[2]), 64)
	if err != nil || !(seconds > 0) || seconds > longestPeriod {
		return refusal{"ERR", fmt.Sprintf("the period is %.40q, want seconds", args[2])}
	}
	cost, err := parseNumber(args[3])
	if err != nil {
		return err
	}
	l := bucket.Limit{Tokens: rate, Per: time.Duration(math.Round(seconds * 1e9)), Burst: burst}
	if err := l.Validate(); err != nil {
		return err
	}
	return a.setRequest(key, l, cost)
}

func readRedisRateAtMost(a *ask, key []byte, args [][]byte) error {
	a.method = takeSome
	return readRedisRate(a, key, args)
}

// replyRedisRate appends the number of tokens taken, the remaining tokens, and two times in seconds as text.
func replyRedisRate(w *writer, a *ask) {
	d, taken := &a.Decision, a.Request.Cost
	if a.method == takeSome {
		taken = a.taken
	}
	retry := -1.0
	remaining := d.Remaining
	if d.Degraded {
		remaining = max(a.Request.Limit.Burst-taken, 0)
	}
	if !d.Allowed {
		taken, remaining, retry = 0, 0, luaSeconds(d.RetryAfter)
	}
	w.array(4)
	w.integer(taken)
	w.integer(remaining)
	w.luaNumber(retry)
	w.luaNumber(luaSeconds(d.ResetAfter))
}

// luaSeconds returns d in seconds, or -1 for bucket.Never.
func luaSeconds(d time.Duration) float64 {
	if d == bucket.Never {
		return -1
	}
	return d.Seconds()
}

// luaNumber appends f as text, formatted like Lua's tostring.
func (w *writer) luaNumber(f float64) {
	const longest = 24
	text := strconv.AppendFloat(make([]byte, 0, longest), f, 'g', 14, 64)
	w.head('$', int64(len(text)))
	w.out = append(append(w.out, text...), '\r', '\n')
}

// readSpring reads the arguments of Spring Cloud Gateway: tokens per second, burst, the time or nothing, cost. The
// second key is not needed; in Redis it holds a time.
func readSpring(a *ask, key []byte, args [][]byte) error {
	rate, err := parseNumber(args[0])
	if err != nil {
		return err
	}
	burst, err := parseNumber(args[1])
	if err != nil {
		return err
	}
	cost, err := parseNumber(args[3])
	if err != nil {
		return err
	}
	l := bucket.Limit{Tokens: rate, Per: time.Second, Burst: burst}
	if err := l.Validate(); err != nil {
		return err
	}
	return a.setRequest(key, l, cost)
}

func replySpring(w *writer, a *ask) {
	w.array(2)
	allowed := int64(0)
	if a.Decision.Allowed {
		allowed = 1
	}
	w.integer(allowed)
	if a.Decision.Degraded {
		w.integer(-1) // the library's own value for an unknown number
		return
	}
	w.integer(a.Decision.Remaining)
}

// readFlexible reads the arguments of rate-limiter-flexible: points to take, seconds until they are restored, and the
// points and seconds of the limit.
func readFlexible(a *ask, key []byte, args [][]byte) error {
	var numbers [4]int64
	for i := range numbers {
		var err error
		if numbers[i], err = parseNumber(args[i]); err != nil {
			return err
		}
	}
	points, seconds, most := numbers[0], numbers[1], numbers[2]
	l := bucket.Limit{Burst: most, Window: bucket.Fixed, Per: time.Duration(min(seconds, longestPeriod)) * time.Second}
	if err := l.Validate(); err != nil {
		return err
	}
	return a.setRequest(key, l, points)
}

// replyFlexible appends the number of points taken, and the milliseconds until they are restored. If that number
// exceeds the limit, the library treats the request as denied.
func replyFlexible(w *writer, a *ask) {
	d := &a.Decision
	taken := a.Request.Limit.Burst - degraded.Remaining(&a.Request, d)
	if !d.Allowed {
		taken = max(taken+a.Request.Cost, a.Request.Limit.Burst+1)
	}
	w.array(2)
	w.integer(taken)
	w.integer(d.ResetAfter.Milliseconds())
}
