package redis

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// redisVersion is the version of Redis that the server reports. Clients choose their commands by it.
const redisVersion = "7.4.0"

// sessionCommands returns the commands about the connection and the server.
func sessionCommands() []command {
	return []command{
		{name: "ping", usage: "PING [text]", least: 1, most: 2, run: onPing, open: false},
		{name: "echo", usage: "ECHO text", least: 2, most: 2, run: func(c *conn, words [][]byte) error { c.writer.text(string(words[1])); return nil }},
		{name: "auth", usage: "AUTH [name] token", least: 2, most: 3, open: true, run: onAuth},
		{name: "hello", usage: "HELLO [2 or 3] [AUTH name token] [SETNAME name]", least: 1, open: true, run: onHello},
		{name: "quit", usage: "QUIT", least: 1, open: true, atOnce: true, run: func(c *conn, _ [][]byte) error { c.quit = true; return replyOK(c) }},
		{name: "reset", usage: "RESET", least: 1, most: 1, open: true, atOnce: true, run: onReset},
		{name: "select", usage: "SELECT database", least: 2, most: 2, isNeeded: true, run: onSelect},
		{name: "client", usage: "CLIENT ID, GETNAME, SETNAME name, SETINFO field value, INFO", least: 2, run: onClient},
		{name: "command", usage: "COMMAND [COUNT, DOCS, INFO or LIST]", least: 1, run: onCommand},
		{name: "info", usage: "INFO [section ...]", least: 1, run: onInfo},
		{name: "time", usage: "TIME", least: 1, most: 1, run: onTime},
	}
}

func replyOK(c *conn) error { c.writer.simple("OK"); return nil }

// onPing answers PING, with which load balancers ask whether they may send clients to this node.
func onPing(c *conn, words [][]byte) error {
	if !c.server.limiter.Status().Ready {
		return refusal{"LOADING", "the node is not ready: it has not joined the cluster yet, or is shutting down"}
	}
	if len(words) == 2 {
		c.writer.text(string(words[1]))
		return nil
	}
	c.writer.simple("PONG")
	return nil
}

// onHello answers HELLO, with which a client chooses the protocol version, sends its token and names the connection.
func onHello(c *conn, words [][]byte) error {
	three, rest, err := readVersion(words[1:], c.writer.three)
	if err != nil {
		return err
	}
	name, err := c.readHelloOptions(rest)
	if err != nil {
		return err
	}
	if !c.admitted {
		return refusal{"NOAUTH", "HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time"}
	}
	c.writer.three, c.name = three, name
	c.describeServer()
	return nil
}

// readVersion reads the protocol version at the beginning of words. It reports whether the version is 3, and returns
// the other words. If there are no words, the version stays unchanged: it reports the value of its second argument.
func readVersion(words [][]byte, three bool) (isThree bool, rest [][]byte, err error) {
	if len(words) == 0 {
		return three, nil, nil
	}
	switch string(words[0]) {
	case "2":
		return false, words[1:], nil
	case "3":
		return true, words[1:], nil
	}
	return false, nil, refusal{"NOPROTO", "unsupported protocol version"}
}

// readHelloOptions reads the options of HELLO, and authenticates the client if there is a token. It returns the
// connection's name.
func (c *conn) readHelloOptions(words [][]byte) (name string, err error) {
	name = c.name
	for len(words) > 0 {
		switch option := strings.ToUpper(string(words[0])); {
		case option == "AUTH" && len(words) > 2:
			if err := c.admit(string(words[1]), string(words[2])); err != nil {
				return "", err
			}
			words = words[3:]
		case option == "SETNAME" && len(words) > 1:
			if !isName(words[1]) {
				return "", errName
			}
			name, words = string(words[1]), words[2:]
		default:
			return "", refusal{"ERR", "Syntax error in HELLO; expected [2 or 3] [AUTH name token] [SETNAME name]"}
		}
	}
	return name, nil
}

// describeServer appends the answer to HELLO.
func (c *conn) describeServer() {
	w := &c.writer
	w.object(7)
	for _, pair := range [][2]string{{"server", "redis"}, {"version", redisVersion}} {
		w.text(pair[0])
		w.text(pair[1])
	}
	w.text("proto")
	w.integer(map[bool]int64{false: 2, true: 3}[w.three])
	w.text("id")
	w.integer(c.id)
	for _, pair := range [][2]string{{"mode", "standalone"}, {"role", "master"}} {
		w.text(pair[0])
		w.text(pair[1])
	}
	w.text("modules")
	w.array(0)
}

func onReset(c *conn, _ [][]byte) error {
	c.writer.three, c.name, c.keys.database = false, "", 0
	c.dropQueue()
	if c.token != "" {
		c.token, c.admitted = "", false
	}
	c.writer.simple("RESET")
	return nil
}

func onSelect(c *conn, words [][]byte) error {
	n, err := strconv.ParseUint(string(words[1]), 10, 31)
	if err != nil {
		return refusal{"ERR", fmt.Sprintf("DB index is out of range: expected 0 to %d", math.MaxInt32)}
	}
	c.keys.database = n
	return replyOK(c)
}

var errName = refusal{"ERR", "Client names cannot contain spaces, newlines or special characters."}

// isName reports whether name is a valid name for a connection.
func isName(name []byte) bool {
	const longest = 256
	return len(name) <= longest && !bytes.ContainsFunc(name, func(r rune) bool { return r < '!' || r > '~' })
}

// onClient answers CLIENT, with which clients describe themselves.
func onClient(c *conn, words [][]byte) error {
	part := strings.ToLower(string(words[1]))
	switch {
	case part == "id" && len(words) == 2:
		c.writer.integer(c.id)
	case part == "getname" && len(words) == 2:
		if c.name == "" {
			c.writer.null()
			return nil
		}
		c.writer.text(c.name)
	case part == "setname" && len(words) == 3:
		if !isName(words[2]) {
			return errName
		}
		c.name = string(words[2])
		return replyOK(c)
	case part == "setinfo" && len(words) == 4, part == "no-evict" && len(words) == 3, part == "no-touch" && len(words) == 3:
		return replyOK(c)
	case part == "info" && len(words) == 2:
		c.writer.text(fmt.Sprintf("id=%d addr=%v laddr=%v name=%s db=%d resp=%d\n", c.id, c.net.RemoteAddr(), c.net.LocalAddr(), c.name, c.keys.database, map[bool]int{false: 2, true: 3}[c.writer.three]))
	default:
		return refusal{"ERR", "unknown subcommand or wrong number of arguments for 'client|" + part[:min(len(part), longestName)] + "'"}
	}
	return nil
}

// onInfo answers INFO with the lines that clients need before they start.
func onInfo(c *conn, _ [][]byte) error {
	status := c.server.limiter.Status()
	loading := "loading:1"
	if status.Ready {
		loading = "loading:0"
	}
	lines := []string{
		"# Server", "redis_version:" + redisVersion, "redis_mode:standalone", "server_name:noria", "os:" + runtime.GOOS, "process_id:" + strconv.Itoa(os.Getpid()),
		"", "# Persistence", loading,
		"", "# Replication", "role:master", "connected_slaves:0",
		"", "# Cluster", "cluster_enabled:0",
		"", "# Noria", "node:" + c.server.self, "members:" + strconv.Itoa(len(status.Members)),
	}
	c.writer.text(strings.Join(lines, "\r\n") + "\r\n")
	return nil
}

func onTime(c *conn, _ [][]byte) error {
	now := time.Now().UnixMicro()
	c.writer.array(2)
	c.writer.text(strconv.FormatInt(now/1e6, 10))
	c.writer.text(strconv.FormatInt(now%1e6, 10))
	return nil
}
