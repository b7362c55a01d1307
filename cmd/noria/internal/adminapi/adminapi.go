// Package adminapi has the paths and the JSON of the admin port that both the server and the commands use.
package adminapi

import (
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/callers"
)

// PathKeys lists and changes the keys of gossip, by POST.
const PathKeys = "/keys"

const (
	// PathMembers lists all members, including the missing ones, by GET.
	PathMembers = "/members"

	// PathForget makes the fleet forget missing members, by POST.
	PathForget = "/members/forget"

	// PathBeginAnew makes the fleet give up unknown spending, by POST.
	PathBeginAnew = "/state/begin-anew"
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

// The paths about callers and their limits. Their answers are types of package callers.
const (
	PathWhoami    = "/whoami"           // by GET, a WhoamiAnswer
	PathUsage     = "/usage"            // by GET, a Usage
	PathLimits    = "/limits"           // by GET, an Overview
	PathOverrides = "/limits/overrides" // by GET, Overrides
	PathHistory   = "/limits/history"   // by GET, a History
	PathChanges   = "/limits/changes"   // by POST of a ChangesRequest, a ChangeResult
)

// A ChangesRequest is the body of POST /limits/changes.
type ChangesRequest struct {
	Changes []callers.Change `json:"changes"`
}

// The paths of the API keys of callers.
const (
	PathAPIKeys   = "/api-keys" // lists them by GET, and creates one by POST
	PathRevokeKey = "/api-keys/revoke"
	PathRotateKey = "/api-keys/rotate"
)

// A WhoamiAnswer is the answer to GET /whoami.
type WhoamiAnswer struct {
	Name    string `json:"name"`    // under which the history records changes
	Reads   bool   `json:"reads"`   // whether the sender may see callers, overrides and the history
	Changes bool   `json:"changes"` // whether it may change limits and API keys

	// WhyNot is the reason why Changes is false, with the way out.
	WhyNot string `json:"why_not,omitempty"`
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
