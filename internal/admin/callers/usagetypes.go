package callers

import (
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
)

// A key consists of named parts, such as identity.id=ann. An override replaces a limit at runtime,
// and a grant adds to a quota.

// A UsageQuery names a caller. It has a Name, or For, or both.
type UsageQuery struct {
	// Name matches any key part, such as a caller ID, organization or address.
	Name string `json:"name,omitempty"`

	// For holds required key part values by name, such as identity.org.
	For map[string]string `json:"for,omitempty"`

	Tier  string `json:"tier,omitempty"`  // overrides the known tier
	Limit string `json:"limit,omitempty"` // shows only this limit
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
	Refusals []Refusal    `json:"refusals"` // recent rejections, newest first

	// Notes describe gaps in the response, such as an unresponsive member.
	Notes []string `json:"notes,omitempty"`
}

// A LimitUsage describes one bucket, or an unused limit. For usd, numbers are in package money's
// unit, and are dollar strings in JSON.
type LimitUsage struct { //nolint:recvcheck // MarshalJSON must also work on values
	Limit  string          `json:"limit"`
	Unit   string          `json:"unit"`
	Shadow bool            `json:"shadow,omitempty"`
	Parts  []keyparts.Part `json:"parts"`

	// Amount is the effective limit as text, including grants, or "unlimited".
	Amount string `json:"amount"`

	// From is the source of the amount before grants: "policy", "tier NAME" or "override".
	From     string     `json:"from"`
	Override *Override  `json:"override,omitempty"` // the one that wins
	Grants   []Override `json:"grants,omitempty"`   // those that add to Amount

	Size     int64      `json:"size"` // capacity; 0 for deny or unlimited
	Spent    int64      `json:"spent"`
	Reserved int64      `json:"reserved"`
	Left     int64      `json:"left"`
	Resets   *time.Time `json:"resets,omitempty"` // when the bucket is full again; nil if never or already

	// SpendingUnknown reports that no deciding holder has vouched for the bucket, or that its holder
	// lacks earlier spend. Spent and Reserved are then lower bounds, Left is an upper bound, and a ban
	// may be missing.
	SpendingUnknown bool `json:"spending_unknown,omitempty"`

	// BannedUntil is the end of the bucket's ban or block, or nil. Until then requests are rejected, and Left is 0.
	BannedUntil *time.Time `json:"banned_until,omitempty"`

	// RejectedUntil is when a banned key is readmitted if its limit is still exhausted after the ban, or nil.
	RejectedUntil *time.Time `json:"rejected_until,omitempty"`

	// Strikes is the number of bans that lengthen the next one. They expire at StrikesUntil.
	Strikes      int        `json:"strikes,omitempty"`
	StrikesUntil *time.Time `json:"strikes_until,omitempty"`

	// BansOff reports that an override dropped the configured ban.
	BansOff bool `json:"bans_off,omitempty"`
}

// A Refusal summarizes one bucket's rejected requests, in the units of LimitUsage. If no limit
// caused them, Limit, Parts, Needed and Left are empty.
type Refusal struct { //nolint:recvcheck // MarshalJSON must also work on values
	At     time.Time       `json:"at"` // of the last one
	Node   string          `json:"node,omitempty"`
	Caller string          `json:"caller,omitempty"` // caller ID
	Limit  string          `json:"limit"`
	Unit   string          `json:"unit"`
	Parts  []keyparts.Part `json:"parts"`
	Count  int64           `json:"count"`
	Needed int64           `json:"needed"`
	Left   int64           `json:"left"`
	Reason string          `json:"reason"` // human-readable
}

// An Overview describes all limits.
type Overview struct {
	Limits []LimitOverview `json:"limits"`
	Notes  []string        `json:"notes,omitempty"`
}

// A LimitOverview describes one limit's cluster-wide traffic.
type LimitOverview struct {
	Limit     string            `json:"limit"`
	Unit      string            `json:"unit"`
	Shadow    bool              `json:"shadow,omitempty"`
	Key       []string          `json:"key"`     // the names of the parts
	Amounts   map[string]string `json:"amounts"` // by tier; under "" if the limit has no tiers
	Overrides int               `json:"overrides"`

	// Requests and Refusals (rejections) count the last minute.
	Requests int64 `json:"requests"`
	Refusals int64 `json:"refusals"`

	// Nearest lists banned buckets, then the emptiest.
	Nearest []LimitUsage `json:"nearest"`
}
