package clusteradmin

import (
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A MembersAnswer is the response to GET /members.
type MembersAnswer struct {
	Node     ring.Member        `json:"node"`
	Deciding bool               `json:"deciding"` // false without a quorum, and on a gateway
	Members  []cluster.Presence `json:"members"`
}

// A ForgetRequest is the body of POST /members/forget.
type ForgetRequest struct {
	Names []ring.Member `json:"names"`

	// Sure confirms that the members are dead although the node cannot verify it.
	Sure bool `json:"sure,omitempty"`
}

// A ForgetAnswer is the response to POST /members/forget. On Error, no member was removed.
type ForgetAnswer struct {
	Forgotten []ring.Member `json:"forgotten,omitempty"`
	Error     string        `json:"error,omitempty"`

	// Unsure means that an operator must confirm that the members are dead.
	Unsure bool `json:"unsure,omitempty"`
}

// An AnewRequest is the body of POST /state/begin-anew, which accepts the loss of the spend that
// missing members held.
type AnewRequest struct {
	// Sure confirms that the spend is permanently lost. It must be true.
	Sure bool `json:"sure"`
}

// An AnewAnswer is the response to POST /state/begin-anew. On Error, other partitions may still
// have unknown spend.
type AnewAnswer struct {
	Node       ring.Member `json:"node"`
	Partitions int         `json:"partitions"` // partitions whose loss was accepted
	Error      string      `json:"error,omitempty"`
}

// MaxRingKeys is the maximum number of keys in one GET /ring.
const MaxRingKeys = 100

// A RingAnswer is the response to GET /ring.
type RingAnswer struct {
	Node    ring.Member `json:"node"`
	Epoch   string      `json:"epoch"`
	Ring    string      `json:"ring"`
	Keys    []Place     `json:"keys,omitempty"`
	Members []Share     `json:"members"`
}

// A Place is the location of a key, as one node knows it.
type Place struct {
	Key       string         `json:"key"`
	Shown     string         `json:"shown,omitempty"` // human-readable key parts, if any
	Partition ring.Partition `json:"partition"`
	Target    ring.Member    `json:"target"`
	Holder    ring.Member    `json:"holder"`
	Heir      ring.Member    `json:"heir"`
	Term      protocol.Term  `json:"term"`
}

// A Share is the number of partitions that the ring assigns to a member.
type Share struct {
	ID         ring.Member `json:"id"`
	Partitions int         `json:"partitions"`
}
