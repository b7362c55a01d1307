package plugin

import (
	"net/netip"
	"time"
	"unicode/utf8"
)

const maxLogText = 256 // bytes of client-supplied text

// LogLine is an access log entry. Unknown fields are omitted.
type LogLine struct {
	Time       time.Time        `json:"time"` // when the request arrived
	ID         string           `json:"id,omitempty"`
	Route      string           `json:"route,omitempty"`
	Upstream   string           `json:"upstream,omitempty"` // the name of the last one that was tried
	Method     string           `json:"method"`
	Path       string           `json:"path"` // without the query, which may contain credentials
	Status     int              `json:"status"`
	ClientGone bool             `json:"client_left,omitempty"`    // disconnected before the response ended
	Stalled    bool             `json:"client_stalled,omitempty"` // disconnected for not reading
	Client     *netip.Addr      `json:"client_ip,omitempty"`      // masked, as for limits
	Identity   string           `json:"identity,omitempty"`
	APIKey     string           `json:"api_key,omitempty"`  // the key's public name
	Namesake   bool             `json:"namesake,omitempty"` // not the API key owner with the same ID
	Tier       string           `json:"tier,omitempty"`
	Org        string           `json:"org,omitempty"`
	Model      string           `json:"model,omitempty"`
	OwnModel   string           `json:"upstream_model,omitempty"` // the upstream's name for it, if that differs from the requested one
	Tool       string           `json:"tool,omitempty"`           // the first, for a batch
	Tokens     *LogTokens       `json:"tokens,omitempty"`
	Usage      map[string]int64 `json:"usage,omitempty"`    // by kind
	Replaces   map[string]int64 `json:"replaces,omitempty"` // an earlier estimate that Usage replaces
	Service    string           `json:"service_tier,omitempty"`
	Cost       string           `json:"cost_usd,omitempty"` // net budget charge
	Reserved   string           `json:"reserved_usd,omitempty"`
	Maximum    int64            `json:"added_max_tokens,omitempty"`
	Reason     string           `json:"reason,omitempty"`     // why the gateway itself responded
	DeniedBy   string           `json:"denied_by,omitempty"`  // the rejecting limit
	Needed     *int64           `json:"needed,omitempty"`     // cost under that limit
	Remains    *int64           `json:"left,omitempty"`       // its remaining tokens
	NeededUSD  string           `json:"needed_usd,omitempty"` // replaces Needed for budgets
	RemainsUSD string           `json:"left_usd,omitempty"`
	Shadow     []string         `json:"shadow,omitempty"` // shadow limits that would have rejected
	In         int64            `json:"bytes_in,omitempty"`
	Out        int64            `json:"bytes_out,omitempty"` // from the upstream
	Queued     float64          `json:"queued_ms,omitempty"`
	FirstByte  float64          `json:"answer_ms,omitempty"` // until the upstream's response began
	Took       float64          `json:"took_ms"`
}

// LogTokens is an LLM call's token usage.
type LogTokens struct {
	Input     int64 `json:"input"` // including cached tokens
	Cached    int64 `json:"cached"`
	Output    int64 `json:"output"`
	Estimated bool  `json:"estimated,omitempty"` // the upstream did not report them
}

// Clip truncates s for logging, with an ellipsis.
func Clip(s string) string {
	if len(s) <= maxLogText {
		return s
	}
	end := maxLogText
	for end > maxLogText-utf8.UTFMax && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}
