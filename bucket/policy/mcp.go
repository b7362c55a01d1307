package policy

import "github.com/noriahq/noria/bucket"

// A Message has the attributes of a message of the Model Context Protocol that limits use.
type Message struct {
	Method string // such as tools/call; "" for an answer of the client, and for an HTTP request without a message
	Tool   string // the tool in a tools/call; "" for other methods
	Role   Role
}

// A Role is the purpose of a message in its session. It determines the limits of the message.
type Role uint8

// The roles.
const (
	Call   Role = iota // asks the server to do work, like tools/call
	Upkeep             // opens or maintains the session, like initialize, ping and tools/list
	Signal             // gets no answer: a notification, an answer of the client, opening the server's stream, or ending the session
	Resume             // continues a call that was counted, with the answers of its user
)

// Names of a message's attributes in keys and conditions.
const (
	mcpToolName   = "mcp.tool"
	mcpMethodName = "mcp.method"
)

// appliesTo reports whether l applies to m. amount is the amount of l for the caller. If m is nil, the message was not
// read, and all limits apply. Otherwise the following rules apply. Their purpose is that an agent that has used up its
// calls keeps its session, which would end if its ping were refused:
//
//   - A limit of requests does not apply to a call that is resumed, unless it denies everything.
//   - A limit with mcp.tool in its key or condition applies to calls of tools only.
//   - A limit with mcp.method in its condition applies to all requests, because the condition selects them.
//   - A limit that denies everything applies to everything.
//   - Any other limit applies to calls.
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

// usesAttribute reports whether l's key or condition uses the given attribute, which comes from the body.
func (l *Limit) usesAttribute(what attribute) bool {
	for _, p := range l.parts {
		if p.what == what {
			return true
		}
	}
	if what == partBody {
		return l.when.usesAttribute(bodyVariable)
	}
	return l.when.usesAttribute(attributes()[what])
}

// message returns the message in a, or the zero Message if there is none.
func (a *Attributes) message() Message {
	if a.Message == nil {
		return Message{}
	}
	return *a.Message
}
