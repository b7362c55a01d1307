package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The requests that belong to one call of an MCP server may arrive at different gateways. These share what they know in
// notes. A note is a reservation in the limiter, so it is replicated, expires, and can be read at any node. Its cost encodes
// a small number. The notes of one kind and caller share a key, whose limit bounds their number.

// A noteKind is a kind of note.
type noteKind struct {
	name     string
	lifetime time.Duration
	limit    bucket.Limit
}

const (
	noteBase = 1 << 19 // a note costs noteBase plus its value, which is less than noteBase
	noteRoom = 1 << 28 // the burst of each kind's limit: room for 256 to 512 notes

	// noteRead is a renewal that is too short to change a reservation. A settlement with it only reads.
	noteRead = time.Nanosecond

	// anonymousKeys is the number of keys for each kind of note that all anonymous callers share. Their addresses cannot serve
	// as keys, because a client's address may change during a call.
	anonymousKeys = 32
)

// A note identifies a note, which need not exist.
type note struct {
	noteKind
	key, id string
}

// newNote returns the note of the given kind about a subject. Other callers and other routes have other notes.
func (x *exchange) newNote(kind noteKind, subject ...string) note {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", x.site.route.Name, subject))
	owner := strconv.Itoa(int(sum[len(sum)-1] % anonymousKeys))
	if c := x.caller(); c != nil && c.ID != "" {
		who := sha256.Sum256(fmt.Appendf(nil, "%t %s", c.Namesake, c.ID))
		owner = base64.RawURLEncoding.EncodeToString(who[:18])
	}
	return note{kind, "noria/mcp/" + kind.name + "/" + owner, base64.RawURLEncoding.EncodeToString(sum[:18])}
}

// renewal returns the settlement that reads n, and makes it last for at least d.
func (n note) renewal(d time.Duration) bucket.Settlement {
	return bucket.Settlement{Key: n.key, ID: n.id, Renew: d}
}

// noteValue returns the value of a note, given the answer to its renewal. ok is false if the note is missing or settled.
func noteValue(s bucket.Settled) (value int64, ok bool) {
	return s.Reserved - noteBase, s.Known && s.Charged == s.Reserved
}

// writeNote writes n with the given value, and reports whether it did. It logs a failure.
func (g *Gateway) writeNote(ctx context.Context, n note, value int64) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleWait)
	defer cancel()
	d, err := g.config.Limiter.Check(ctx, bucket.Request{
		Key: n.key, ID: n.id, Limit: n.limit, Cost: noteBase + value, Reserve: n.lifetime, OnLost: bucket.Deny,
	})
	if err == nil && d.Allowed {
		return true
	}
	why := "the caller has too many open calls"
	if err != nil {
		why = err.Error()
	} else if d.Degraded {
		why = "the holder cannot be reached"
	}
	g.keeper.warn.log("state of an MCP call is not recorded", why, "kind", n.name)
	return false
}

// settleNotes reads, renews or settles notes. It returns one answer for each. A note whose holder does not answer in time is
// not Known.
func (g *Gateway) settleNotes(ctx context.Context, all ...bucket.Settlement) []bucket.Settled {
	ctx, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	answers, _ := g.config.Limiter.Settle(ctx, all...) // after an error, the answers of the other holders are still valid
	if len(answers) != len(all) {
		return make([]bucket.Settled, len(all))
	}
	return answers
}
