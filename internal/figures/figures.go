// Package figures defines the statistics of the gateway and the Envoy rate limit service, so that
// package metrics need not import them.
package figures

// Gateway has the counts of a gateway; see gateway.Stats.
type Gateway struct {
	Stalled   uint64 // responses aborted because the client stopped reading
	Held      int    // reservations of in-flight requests
	Unsettled int    // unsent or unacknowledged settlements
	Given     uint64 // settlements given up (queue full or too late); their reservations stay spent
	Shed      uint64 // requests rejected while shedding sync checks
	Unlogged  uint64 // dropped access log lines

	EndedStreams uint64 // LLM streams ended early by a limit

	BodyMemory, BodyFiles int64  // bytes of request bodies; see gateway.Config
	NoRoom                uint64 // requests rejected for lack of body buffer space
}

// Tokens counts LLM calls by route, model and tier; see gateway.Tokens. Model and Tier are "" if
// absent, and "other" above 128 bytes or 200 pairs per route. Route is "other" beyond 100 routes.
type Tokens struct {
	Route, Model, Tier string

	Calls         uint64
	Input, Cached uint64 // tokens; Input includes Cached
	Output        uint64

	Money uint64 // billionths of a dollar, on routes with a limit of money
}

// Usage is one kind of LLM usage. Route, Model and Tier are as in Tokens.
type Usage struct {
	Route, Model, Tier string

	// ServiceTier is the provider's service class, such as "priority", or "". It is "other" above
	// 128 bytes or 400 label combinations per route.
	ServiceTier string

	Kind   string // the name of a money.Kind; kinds do not overlap
	Amount uint64 // tokens, seconds, images or searches, by Kind
}

// Unreported counts LLM calls whose usage the gateway did not see.
type Unreported struct {
	Route string // as in Tokens

	// Path has "*" for IDs and model names. It is "other" above 128 bytes or 50 paths per route.
	Path string

	Reason string // estimated, uncounted, interrupted, pending or unrecorded; see docs/reference/metrics.md
	Calls  uint64
}

// UpstreamRequests counts the requests that a gateway sent to one upstream, including retries.
type UpstreamRequests struct {
	Route, Upstream string // their names in the policy
	Status          string // 1xx to 5xx; without a response, error or canceled
	Count           uint64
}

// Hits has the counts of one limit of Envoy's rate limit service; see rls.Count.
type Hits struct {
	Rule string // the Rule.Metric of package descriptors

	Allowed  uint64 // charged
	Over     uint64 // denied by this limit; a check without a cost counts as one
	Shadowed uint64 // allowed only because of shadow_mode or quota_mode
}

// Thresholds has one gateway's budget threshold counters; see gateway.Thresholds.
type Thresholds struct {
	Fired     []Fired
	Unchecked uint64 // checks dropped because of a full queue or an unresponsive holder
	Webhook   Webhook
}

// Fired has the number of keys that were reported for one threshold. Limit and Percent are zero for
// all limits after the first 200.
type Fired struct {
	Limit   string
	Percent int
	Count   uint64
}

// Webhook has the counts of the messages to a webhook.
type Webhook struct {
	Pending            int64 // messages that are neither delivered nor dropped
	Delivered, Dropped uint64
	Failed             uint64 // attempts
}
