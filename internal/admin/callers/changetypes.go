package callers

import (
	"time"

	"github.com/noriahq/noria/cluster/ledger"
)

// An Action is the kind of a Change.
type Action string

// The actions.
const (
	Set    Action = "set"    // replaces the amount
	Grant  Action = "grant"  // adds to a quota
	Reset  Action = "reset"  // clears spend, bans and ban history
	Block  Action = "block"  // bans one bucket until Change.Until
	Adjust Action = "adjust" // corrects the spend of one bucket
	Remove Action = "remove" // removes an override, or the grant with Change.ID
)

// MaxChanges limits the changes per Service.Change call.
const MaxChanges = 1000

// A Change is one change of a limit for some callers.
type Change struct {
	Action Action `json:"action"`
	Limit  string `json:"limit"`

	// For selects callers by key part values or identity.tier. It may be empty if the key has no parts.
	For map[string]string `json:"for"`

	// Amount is a limit, "deny" or "unlimited" for Set, where a bare number keeps the kind, period
	// and ban. It is an integer for Grant, and signed for Adjust. usd limits take decimal dollars.
	Amount string `json:"amount,omitempty"`

	ID string `json:"id,omitempty"` // of a grant or an adjustment

	// Until is the expiry: an RFC 3339 time, a date, a duration such as 7d, or "never".
	Until string `json:"until,omitempty"`

	Why string `json:"why,omitempty"`
}

// A ChangeResult is the result of Service.Change. Its audit records come from the ledger, the
// cluster's replicated settings.
type ChangeResult struct {
	Outcome
	Changes []ledger.Record `json:"changes"` // excludes no-ops
}

// An Override is an active override or grant.
type Override struct {
	Action Action            `json:"action"` // Set or Grant
	Limit  string            `json:"limit"`
	For    map[string]string `json:"for"`
	Amount string            `json:"amount"`
	ID     string            `json:"id,omitempty"`
	Until  *time.Time        `json:"until,omitempty"`
	Why    string            `json:"why,omitempty"`
	Who    string            `json:"who"`
	At     time.Time         `json:"at"`

	// Idle explains why the entry has no effect on this node, or is "".
	Idle string `json:"idle,omitempty"`
}

// MaxPage is the maximum page size.
const MaxPage = 1000

// A Filter selects overrides, or records of the history. The zero value selects the first MaxPage.
type Filter struct {
	Limit string // the name of a limit
	Name  string // the value of any part
	After string // the previous page's Next
	Most  int    // page size; default and maximum: MaxPage
}

// Overrides are one page of overrides and grants.
type Overrides struct {
	Overrides []Override `json:"overrides"`
	Next      string     `json:"next,omitempty"` // for Filter.After; "" on the last page
}

// A History is one page of records, the newest first.
type History struct {
	Changes []ledger.Record `json:"changes"`
	Next    string          `json:"next,omitempty"` // for Filter.After; "" on the last page
}
