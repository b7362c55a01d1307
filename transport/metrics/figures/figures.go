// Package figures has the types of the counts of the gateway and of Envoy's rate limit service. It is separate so
// that package metrics, which every node needs, does not import those two.
//
// This package is part of Noria's engine. Applications do not need it.
package figures

// Gateway has the counts of a gateway; see gateway.Stats.
type Gateway struct {
	Stalled   uint64 // answers that were cut off because their clients stopped reading
	Held      int    // reservations of requests under way
	Unsettled int    // settlements that were not sent yet, or not answered
	Given     uint64 // settlements that were dropped because the queue was full or they were too late; their reservations stay spent
	Shed      uint64 // requests that were rejected without a check, because the node was shedding sync checks
	Unlogged  uint64 // dropped lines of the access log

	EndedStreams uint64 // streams of language models that were ended early because a limit refused their next slice

	BodyMemory, BodyFiles int64  // bytes of request bodies; see gateway.Config
	NoRoom                uint64 // requests refused because there was no room for their bodies
}

// Tokens has the counts of calls to language models for one route, model and tier; see gateway.Tokens. Model and Tier
// are "" if a call has none. They are "other" for names of more than 128 bytes, and for further names once a route
// has 200 pairs. Route is "other" for further names once there are 100 routes.
type Tokens struct {
	Route, Model, Tier string

	Calls         uint64
	Input, Cached uint64 // tokens; Input includes Cached
	Output        uint64

	Money uint64 // billionths of a dollar, on routes with a limit of money
}

// Usage has the amount of one kind of usage of language models. Route, Model and Tier are as in Tokens.
type Usage struct {
	Route, Model, Tier string

	// ServiceTier is the provider's class of service, such as "priority", or "" if a call has none. It is "other" for names of
	// more than 128 bytes, and for further combinations of model, tier and service tier once a route has 400.
	ServiceTier string

	Kind   string // the name of a usage.Kind; kinds do not overlap
	Amount uint64 // tokens, seconds, images or searches, by Kind
}

// Unreported has the number of calls to language models whose usage the gateway did not see, for one route, path and reason.
type Unreported struct {
	Route string // as in Tokens

	// Path has "*" in place of IDs and names of models. It is "other" if it would have more than 128 bytes, and for further
	// paths once a route has 50.
	Path string

	Reason string // estimated, uncounted, interrupted, pending or unrecorded; see docs/reference/metrics.md
	Calls  uint64
}

// Hits has the counts of one limit of Envoy's rate limit service; see rls.Count.
type Hits struct {
	Rule string // the Rule.Metric of package descriptors

	Allowed  uint64 // charged
	Over     uint64 // denied by this limit; a check without a cost counts as one
	Shadowed uint64 // allowed only because of shadow_mode or quota_mode
}

// Thresholds has the counts of the thresholds of budgets at one gateway; see gateway.Thresholds.
type Thresholds struct {
	Fired     []Fired
	Unchecked uint64 // checks of keys that were dropped, because too many were waiting or no holder answered
	Webhook   Webhook
}

// Fired has the number of keys that were reported for one threshold. Limit and Percent are zero for all limits after the first 200.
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
