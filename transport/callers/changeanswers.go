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
	Reset  Action = "reset"  // forgets spend, bans and strikes
	Block  Action = "block"  // bans one bucket until Change.Until
	Adjust Action = "adjust" // corrects the spend of one bucket
	Remove Action = "remove" // removes an override, or the grant with Change.ID
)

// MaxChanges is the largest number of changes in one call of Service.Change.
const MaxChanges = 1000

// A Change is one change of a limit for some callers.
type Change struct {
	Action Action `json:"action"`
	Limit  string `json:"limit"`

	// For selects the callers by values of parts of the limit's key, or by identity.tier. It may be empty if the key has none.
	For map[string]string `json:"for"`

	// Amount is a limit as text, "deny" or "unlimited" for Set, and a whole number for Grant. Under a limit of usd, the numbers
	// are dollars, and may have a fraction. For Set, a bare number keeps the kind, period and ban. Adjust takes a number with a sign.
	Amount string `json:"amount,omitempty"`

	ID string `json:"id,omitempty"` // of a grant or an adjustment

	// Until is the end of an override, grant or block: a time in RFC 3339, a date, a duration such as 7d, or "never".
	Until string `json:"until,omitempty"`

	Why string `json:"why,omitempty"`
}

// A ChangeResult is the answer to changes.
type ChangeResult struct {
	Outcome
	Changes []ledger.Record `json:"changes"` // those that were made; a repeated one has none
}

// An Override is an override or a grant that is in force.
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

	// Idle is the reason why the entry has no effect at this node, such as a limit that the policy lacks, or "".
	Idle string `json:"idle,omitempty"`
}

// MaxPage is the largest number of entries in one answer.
const MaxPage = 1000

// A Filter selects overrides, or records of the history. The zero value selects the first MaxPage.
type Filter struct {
	Limit string // the name of a limit
	Name  string // the value of any part
	After string // Next of the page before
	Most  int    // default and maximum: MaxPage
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
