package gossip

import (
	"log/slog"
	"strings"
)

// maxProgram is the number of bytes of Config.Program that nodes compare.
const maxProgram = 256

type memberProgram struct{ name, program string }

// LocalState returns this node's name and program. Both sides of a join send it. Later releases may add lines.
func (d delegate) LocalState(bool) []byte { return []byte(d.roster.self + "\n" + d.config.Program) }

// MergeRemoteState warns if a member runs another program.
func (d delegate) MergeRemoteState(state []byte, _ bool) {
	name, rest, _ := strings.Cut(string(state), "\n")
	program, _, _ := strings.Cut(rest, "\n")
	if program == "" || d.config.Program == "" || program == d.config.Program || len(program) > maxProgram || !d.roster.isAlive(name) {
		return
	}
	d.otherProgram.Store(&memberProgram{name, program})
	d.logs.warn("program "+program, "two different programs share this cluster, so limits with the same name share buckets",
		slog.String("program", d.config.Program), slog.String("peer", name), slog.String("peer_program", program),
		slog.String("help", "give each service its own Config.Label; to share limits on purpose, set the same Label and Node.Program"))
}

// OtherProgram returns a live member's Config.Program if it differs from this node's, or "".
// Programs are compared on each join and push-pull.
func (g *Gossip) OtherProgram() string {
	if other := g.otherProgram.Load(); other != nil && g.roster.isAlive(other.name) {
		return other.program
	}
	return ""
}

func (r *roster) isAlive(name string) bool {
	id, boot, err := parseName(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	_, alive := r.findIncarnation(id, boot)
	return err == nil && alive
}
