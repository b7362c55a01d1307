package redis

import (
	"maps"
	"slices"
	"strings"
)

// A command is a command that clients can send.
type command struct {
	name     string
	usage    string
	least    int  // minimum number of words, including the name
	most     int  // maximum number of words; 0 for any number
	keys     keys // where its keys are
	open     bool // clients may send it before they are authenticated
	atOnce   bool // whether it runs after MULTI too, instead of being queued
	isNeeded bool // after an error of this command, a request of the client is not judged

	// A command about one bucket sets two functions: ask parses the command, and reply appends the answer. Any other
	// command sets the function run.
	ask   func(c *conn, q *call) error
	reply func(w *writer, q *call)
	run   func(c *conn, words [][]byte) error
}

// keys describes which words of a command are keys: the first index, the last index and the step. All are 0 if there
// are no keys.
type keys struct{ first, last, step int }

// secondWord returns the keys of a command whose second word is the only key.
func secondWord() keys { return keys{1, 1, 1} }

// takes reports whether k may have that many words.
func (k *command) takes(words int) bool { return words >= k.least && (k.most == 0 || words <= k.most) }

// arity returns the number of k's words as Redis writes it: it is negative if more may follow.
func (k *command) arity() int64 {
	if k.least == k.most {
		return int64(k.least)
	}
	return -int64(k.least)
}

// newCommands returns all commands by name, in lower case.
func newCommands() map[string]*command {
	all := map[string]*command{}
	for _, k := range slices.Concat(sessionCommands(), queueCommands()) {
		all[k.name] = &k
	}
	for _, k := range slices.Concat(limitCommands(), scriptCommands()) {
		k.isNeeded = true
		all[k.name] = &k
	}
	return all
}

// Commands returns the names of all commands, in capitals.
func Commands() []string {
	var names []string
	for name := range newCommands() {
		names = append(names, strings.ToUpper(name))
	}
	slices.Sort(names)
	return names
}

// longestName is the maximum length of a command's name in bytes.
const longestName = 32

// commandOf returns the command with that name, in upper or lower case, or nil if there is none.
func (s *Server) commandOf(name []byte) *command {
	var lower [longestName]byte
	if len(name) > longestName {
		return nil
	}
	for i, b := range name {
		lower[i] = lowerOf(b)
	}
	return s.commands[string(lower[:len(name)])]
}

// commandOf is Server.commandOf. It is faster for the command that the client has sent last.
func (c *conn) commandOf(name []byte) *command {
	if c.last == nil || !isNamed(c.last, name) {
		c.last = c.server.commandOf(name)
	}
	return c.last
}

// isNamed reports whether name is that of k, in upper or lower case.
func isNamed(k *command, name []byte) bool {
	if len(name) != len(k.name) {
		return false
	}
	for i, b := range name {
		if lowerOf(b) != k.name[i] {
			return false
		}
	}
	return true
}

// lowerOf returns b in lower case, if it is an ASCII letter.
func lowerOf(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		b += 'a' - 'A'
	}
	return b
}

// onCommand answers COMMAND and its subcommands, which clients send when they connect.
func onCommand(c *conn, words [][]byte) error {
	commands := c.server.commands
	names := slices.Sorted(maps.Keys(commands))
	part := ""
	if len(words) > 1 {
		part = strings.ToLower(string(words[1]))
	}
	switch part {
	case "":
		c.writer.array(len(names))
		for _, name := range names {
			c.describe(commands[name])
		}
	case "info":
		c.writer.array(len(words) - 2)
		for _, w := range words[2:] {
			c.describe(c.server.commandOf(w))
		}
	case "count":
		c.writer.integer(int64(len(names)))
	case "list":
		c.writer.array(len(names))
		for _, name := range names {
			c.writer.text(name)
		}
	case "docs":
		var asked []*command
		for _, name := range names {
			if len(words) == 2 || slices.ContainsFunc(words[2:], func(w []byte) bool { return strings.EqualFold(string(w), name) }) {
				asked = append(asked, commands[name])
			}
		}
		c.writer.object(len(asked))
		for _, k := range asked {
			c.writer.text(k.name)
			c.writer.object(1)
			c.writer.text("summary")
			c.writer.text(k.usage)
		}
	default:
		return refusal{"ERR", "unknown subcommand of COMMAND; expected COUNT, DOCS, INFO or LIST"}
	}
	return nil
}

// describe appends the answer of COMMAND about k, or null if k is nil.
func (c *conn) describe(k *command) {
	w := &c.writer
	if k == nil {
		w.null()
		return
	}
	w.array(6)
	w.text(k.name)
	w.integer(k.arity())
	w.array(1)
	w.simple("fast")
	w.integer(int64(k.keys.first))
	w.integer(int64(k.keys.last))
	w.integer(int64(k.keys.step))
}

// joinNames returns the keys of rules for an error, such as "deny, full or share".
func joinNames[T any](rules map[string]T) string {
	names := slices.Sorted(maps.Keys(rules))
	return strings.Join(names[:len(names)-1], ", ") + " or " + names[len(names)-1]
}
