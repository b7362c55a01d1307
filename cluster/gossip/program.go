package gossip

import (
	"log/slog"
	"strings"
)

// maxProgram is the number of bytes of Config.Program that nodes compare.
const maxProgram = 256

// A programOf is a member's Config.Program.
type programOf struct{ name, program string }

// LocalState returns this node's name and program. Both sides of a join send it. Later releases may add lines.
func (d delegate) LocalState(bool) []byte { return []byte(d.roster.self + "\n" + d.config.Program) }

// MergeRemoteState warns if a member runs another program.
func (d delegate) MergeRemoteState(state []byte, _ bool) {
	name, rest, _ := strings.Cut(string(state), "\n")
	program, _, _ := strings.Cut(rest, "\n")
	if program == "" || d.config.Program == "" || program == d.config.Program || len(program) > maxProgram || !d.roster.isAlive(name) {
		return
	}
	d.otherProgram.Store(&programOf{name, program})
	d.journal.warn("program "+program, "two different programs share this cluster, so limits with the same name share buckets",
		slog.String("program", d.config.Program), slog.String("peer", name), slog.String("peer_program", program),
		slog.String("help", "give each service its own Config.Label; to share limits on purpose, set the same Label and Node.Program"))
}

// OtherProgram returns the Config.Program of a live member if it differs from this node's, or "". Nodes compare programs when one
// joins through the other, and with a random member every Config.PushPull.
func (g *Gossip) OtherProgram() string {
	if other := g.otherProgram.Load(); other != nil && g.roster.isAlive(other.name) {
		return other.program
	}
	return ""
}

// isAlive reports whether the run with the given name is a member.
func (r *roster) isAlive(name string) bool {
	id, boot, err := parseName(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	_, alive := r.findRun(id, boot)
	return err == nil && alive
}
