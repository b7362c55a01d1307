package callers

import (
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
)

// A UsageQuery names a caller. It has a Name, or For, or both.
type UsageQuery struct {
	// Name is the value of any part of a key: the ID of a caller, an organisation, an address.
	Name string `json:"name,omitempty"`

	// For has values of parts by their names, such as identity.org. A bucket must have all of them.
	For map[string]string `json:"for,omitempty"`

	Tier  string `json:"tier,omitempty"`  // replaces the tier that the fleet knows
	Limit string `json:"limit,omitempty"` // the name of the only limit to show
}

// A Usage describes the limits of one caller.
type Usage struct {
	Name     string `json:"name"`
	Tier     string `json:"tier,omitempty"`
	TierFrom string `json:"tier_from,omitempty"` // "given", "api key" or "last seen"; "" if the tier is not known
	Org      string `json:"org,omitempty"`

	// Orgs has Org and the organizations of the caller's other valid API keys, sorted. OwnUsage leaves it empty.
	Orgs []string `json:"orgs,omitempty"`

	Limits   []LimitUsage `json:"limits"`
	Refusals []Refusal    `json:"refusals"` // the latest ones, the newest first

	// Notes are sentences for people about gaps in the answer, such as a member that did not answer.
	Notes []string `json:"notes,omitempty"`
}

// A LimitUsage describes one bucket of a limit, or a limit under which the caller has spent nothing. If Unit is usd, the
// figures are amounts of package money, and JSON has them as strings of dollars.
type LimitUsage struct { //nolint:recvcheck // MarshalJSON must also work on values
	Limit  string          `json:"limit"`
	Unit   string          `json:"unit"`
	Shadow bool            `json:"shadow,omitempty"`
	Parts  []keyparts.Part `json:"parts"`

	// Amount is the amount in force, including grants: a limit as text, or "unlimited".
	Amount string `json:"amount"`

	// From is the source of the amount before grants: "policy", "tier NAME" or "override".
	From     string     `json:"from"`
	Override *Override  `json:"override,omitempty"` // the one that wins
	Grants   []Override `json:"grants,omitempty"`   // those that add to Amount

	Size     int64      `json:"size"` // the most that can be left; 0 if Amount is deny or unlimited
	Spent    int64      `json:"spent"`
	Reserved int64      `json:"reserved"`
	Left     int64      `json:"left"`
	Resets   *time.Time `json:"resets,omitempty"` // the time at which all is left again; nil if that is never, or now

	// SpendingUnknown is true if the fleet may have lost spending of the present period. The figures then count only what is known
	// since the loss.
	SpendingUnknown bool `json:"spending_unknown,omitempty"`

	// BannedUntil is the end of the bucket's ban or block, or nil. Until then requests are rejected, and Left is 0.
	BannedUntil *time.Time `json:"banned_until,omitempty"`

	// RejectedUntil is the time at which a key that was banned is admitted again, if its limit has no room when the ban ends. Otherwise
	// it is nil.
	RejectedUntil *time.Time `json:"rejected_until,omitempty"`

	// Strikes is the number of bans that lengthen the next one. They expire at StrikesUntil.
	Strikes      int        `json:"strikes,omitempty"`
	StrikesUntil *time.Time `json:"strikes_until,omitempty"`

	// BansOff is true if the configured amount has a ban, and the override that replaces it has none.
	BansOff bool `json:"bans_off,omitempty"`
}

// A Refusal describes refused requests of one bucket. Its figures are like those of a LimitUsage. If no limit caused the
// refusal, Limit and Parts are empty, and Needed and Left are 0.
type Refusal struct { //nolint:recvcheck // MarshalJSON must also work on values
	At     time.Time       `json:"at"` // of the last one
	Node   string          `json:"node,omitempty"`
	Caller string          `json:"caller,omitempty"` // the ID of the caller who got it
	Limit  string          `json:"limit"`
	Unit   string          `json:"unit"`
	Parts  []keyparts.Part `json:"parts"`
	Count  int64           `json:"count"` // the number of refusals that this one stands for
	Needed int64           `json:"needed"`
	Left   int64           `json:"left"`
	Reason string          `json:"reason"` // a sentence for people
}

// An Overview describes all limits.
type Overview struct {
	Limits []LimitOverview `json:"limits"`
	Notes  []string        `json:"notes,omitempty"`
}

// A LimitOverview describes the traffic of one limit in the whole fleet.
type LimitOverview struct {
	Limit     string            `json:"limit"`
	Unit      string            `json:"unit"`
	Shadow    bool              `json:"shadow,omitempty"`
	Key       []string          `json:"key"`     // the names of the parts
	Amounts   map[string]string `json:"amounts"` // by tier; under "" if the limit has no tiers
	Overrides int               `json:"overrides"`

	// Requests and Refusals count the last minute.
	Requests int64 `json:"requests"`
	Refusals int64 `json:"refusals"`

	// Nearest are the buckets with the smallest share left: banned ones first, then the emptiest.
	Nearest []LimitUsage `json:"nearest"`
}
