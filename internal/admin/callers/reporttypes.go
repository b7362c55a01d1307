package callers

import (
	"encoding/json"
	"strings"
	"time"
)

// Values of ReportQuery.Period and ReportQuery.Sort.
const (
	PeriodCurrent  = "current"
	PeriodPrevious = "previous" // only for limits in money

	SortSpend = "spend" // the highest first
	SortName  = "name"
)

// A ReportQuery selects keys of one limit. Only Limit is required.
type ReportQuery struct {
	Limit  string
	For    map[string]string // exact values of key parts, by their names
	Org    string            // selects the keys of an organization, or of the owners of its valid API keys
	Search string            // case-insensitive substring of any key part's value
	Period string            // default: PeriodCurrent
	Sort   string            // default: SortSpend
	After  string            // Next of the previous page
	Most   int               // the page size; 0 for all keys
}

// A Report lists the keys of one limit that have usage, a ban or strikes (recent bans).
type Report struct {
	Limit  string   `json:"limit"`
	Unit   string   `json:"unit"`
	Key    []string `json:"key"` // the names of the key parts
	Period string   `json:"period"`
	CanBan bool     `json:"can_ban,omitempty"` // a configured amount of the limit has a ban

	Rows  []LimitUsage `json:"rows"`           // for PeriodPrevious, amounts are those last used, and Resets is the period's end
	Total ReportTotal  `json:"total"`          // of all pages
	Next  string       `json:"next,omitempty"` // for ReportQuery.After; "" on the last page
	At    time.Time    `json:"at"`

	// Complete is false if keys or spend may be missing. Notes then give the reasons.
	Complete bool     `json:"complete"`
	Notes    []string `json:"notes,omitempty"`
}

// Err returns nil if r is complete, or the reasons wrapping cluster.ErrNotReady.
func (r *Report) Err() error {
	if r.Complete {
		return nil
	}
	return incompleteError("the listing is incomplete: " + strings.Join(r.Notes, "; "))
}

// A ReportTotal sums all selected keys, in the units of LimitUsage.
type ReportTotal struct { //nolint:recvcheck // MarshalJSON must also work on values
	Keys     int    `json:"keys"`
	Unit     string `json:"unit"`
	Spent    int64  `json:"spent"`
	Reserved int64  `json:"reserved"`

	// SpendingUnknown reports that keys or spend may be missing, so the sums are lower bounds.
	SpendingUnknown bool `json:"spending_unknown,omitempty"`
}

// jsonForm returns a proxy for encoding and decoding t.
func (t *ReportTotal) jsonForm() any {
	type fields ReportTotal // without the methods
	return &struct {
		*fields
		Spent    jsonAmount `json:"spent"`
		Reserved jsonAmount `json:"reserved"`
	}{(*fields)(t), jsonAmount{&t.Spent, t.Unit}, jsonAmount{&t.Reserved, t.Unit}}
}

// MarshalJSON implements json.Marshaler.
func (t ReportTotal) MarshalJSON() ([]byte, error) { return json.Marshal(t.jsonForm()) }

// UnmarshalJSON implements json.Unmarshaler.
func (t *ReportTotal) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, t.jsonForm()) }
