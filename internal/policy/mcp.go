package policy

import (
	"cel.dev/cel-go/common/types"

	"github.com/noriahq/noria/bucket"
)

// A Message holds the attributes of a Model Context Protocol message.
type Message struct {
	Method string // such as tools/call; "" for client responses and requests without a message
	Tool   string // the tool in a tools/call; "" for other methods
	Role   Role
}

// A Role classifies a message and determines its limits.
type Role uint8

// The roles.
const (
	Call   Role = iota // requests work, like tools/call
	Upkeep             // opens or maintains the session, like initialize, ping and tools/list
	Signal             // gets no response: a notification, a client response, opening the server's stream, or ending the session
	Resume             // continues an already counted call with user input
)

const (
	mcpToolName   = "mcp.tool"
	mcpMethodName = "mcp.method"
)

// appliesTo reports whether l, with the caller's amount, applies to m. All limits apply to an
// unread (nil) message. Otherwise, these rules let a throttled agent keep its session, which a
// rejected ping would end:
//
//   - Request limits skip resumed calls, unless they deny all.
//   - Limits that use mcp.tool apply only to tool calls.
//   - Limits with mcp.method in their condition apply to all requests.
//   - Deny-all limits apply to everything.
//   - Other limits apply to calls.
func (l *Limit) appliesTo(m *Message, amount bucket.Limit) bool {
	switch {
	case m == nil:
		return true
	case m.Role == Resume && l.Unit == Requests && amount.Window != bucket.DenyAll:
		return false
	case l.usesAttribute(mcpTool):
		return m.Method == "tools/call"
	case l.when.usesAttribute(mcpMethodName):
		return m.Role != Signal
	case amount.Window == bucket.DenyAll:
		return true
	}
	return m.Role == Call || m.Role == Resume
}

// usesAttribute reports whether l's key or condition uses a body-derived attribute.
func (l *Limit) usesAttribute(what attribute) bool {
	for _, p := range l.parts {
		if p.attr == what {
			return true
		}
	}
	if what == partBody {
		return l.when.usesAttribute(bodyVariable)
	}
	return l.when.usesAttribute(attributeNames()[what])
}

// ContentLimit returns an enforced limit of r or a.Others that may apply to a request with attributes a,
// depending on its model, MCP message or body fields. It returns nil if there is none, so that
// unread content evades no key or condition. o may be nil.
func (r *Route) ContentLimit(a *Attributes, o Overrides) *Limit {
	for q := range r.requests(a) {
		if l := q.contentLimit(o); l != nil {
			return l
		}
	}
	return nil
}

func (q *request) contentLimit(o Overrides) *Limit {
	for _, l := range q.route.Limits {
		if l.Shadow || !l.readsBody() {
			continue
		}
		var amount bucket.Limit
		q.tier = tierOf(q.Caller, l.anonymous)
		amount, q.effectiveTier = l.amountFor(q.tier)
		if o != nil && o.Has(l) {
			amount = o.Amount(l, string(l.appendKey(nil, q)), q.tier, amount)
		}
		if amount != (bucket.Limit{}) && (l.when == nil || l.when.mayHold(unreadRequest{q}) ||
			l.when.mayHold(unreadRequest{new(l.when.respell(*q))})) {
			return l
		}
	}
	return nil
}

// An unreadRequest has none of the variables that come from a request's content.
type unreadRequest struct{ *request }

// ResolveName implements interpreter.Activation.
func (q unreadRequest) ResolveName(name string) (any, bool) {
	if name == attributeNames()[partModel] || name == mcpToolName || name == mcpMethodName || name == bodyVariable {
		return nil, false
	}
	return q.request.ResolveName(name)
}

// mayHold reports whether c is true, or depends on what q lacks.
func (c *condition) mayHold(q unreadRequest) bool {
	got, _, err := c.program.Eval(q)
	return err != nil || got != types.False
}

func (a *Attributes) message() Message {
	if a.Message == nil {
		return Message{}
	}
	return *a.Message
}
