package clusteradmin

import (
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// A MembersAnswer is the answer to GET /members.
type MembersAnswer struct {
	Node     ring.Member        `json:"node"`
	Deciding bool               `json:"deciding"` // false while too many members are missing, and always at a gateway
	Members  []cluster.Presence `json:"members"`
}

// A ForgetRequest is the body of POST /members/forget.
type ForgetRequest struct {
	Names []ring.Member `json:"names"`

	// Sure confirms that the members are dead although the node cannot verify it.
	Sure bool `json:"sure,omitempty"`
}

// A ForgetAnswer is the answer to POST /members/forget. If Error is not empty, no member was forgotten.
type ForgetAnswer struct {
	Forgotten []ring.Member `json:"forgotten,omitempty"`
	Error     string        `json:"error,omitempty"`

	// Unsure is set if the node cannot verify that the members are dead, so that a person has to confirm it.
	Unsure bool `json:"unsure,omitempty"`
}

// An AnewRequest is the body of POST /state/begin-anew.
type AnewRequest struct {
	// Sure confirms that the spending is lost for good. It must be true.
	Sure bool `json:"sure"`
}

// An AnewAnswer is the answer to POST /state/begin-anew. If Error is not empty, other partitions may still be unknown.
type AnewAnswer struct {
	Node       ring.Member `json:"node"`
	Partitions int         `json:"partitions"` // the partitions whose keys begin anew
	Error      string      `json:"error,omitempty"`
}

// MaxRingKeys is the maximum number of keys in one GET /ring.
const MaxRingKeys = 100

// A RingAnswer is the answer to GET /ring: where the requested keys are, and how the ring distributes its partitions.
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
	Shown     string         `json:"shown,omitempty"` // the key in its parts, for people; "" if it has none
	Partition ring.Partition `json:"partition"`
	Target    ring.Member    `json:"target"`
	Holder    ring.Member    `json:"holder"`
	Heir      ring.Member    `json:"heir"`
	Term      cluster.Term   `json:"term"`
}

// A Share is the number of partitions that the ring assigns to a member.
type Share struct {
	ID         ring.Member `json:"id"`
	Partitions int         `json:"partitions"`
}
