package metrics

import (
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/internal/port/shed"
)

// These tables define metrics that read from a Moment, a snapshot of the node. The ledger is the
// replicated overrides and API keys.

func tables() [][]Metric {
	return [][]Metric{
		decisionsTable(),
		nodeTable(),
		partitionsTable(),
		bucketsTable(),
		leasesTable(),
		gossipTable(),
		peersTable(),
		policyTable(),
		gatewayTable(),
		schedulersTable(),
		thresholdsTable(),
		tokensTable(),
		rlsTable(),
		requestsTable(),
		overloadTable(),
		stateTable(),
		certificatesTable(),
	}
}

func nodeTable() []Metric {
	return []Metric{
		gauges("noria_node_info", "Always 1, labeled with the node ID, role, cluster label and binary version.",
			[]string{"node", "role", "cluster", "version"}, func(m *Moment, put put) {
				put(1, string(m.Node.Node), string(m.Node.Role), m.Node.Label, m.Version)
			}),
		gauge("noria_uptime_seconds", "Time since the node started.", func(m *Moment) float64 { return m.Node.Uptime.Seconds() }),
		gauge("noria_ready", "1 if the node has joined the cluster and is serving.",
			func(m *Moment) float64 { return boolToFloat(m.Node.Ready) }),
		gauge("noria_run_queue_delay_seconds",
			"Time that the process's goroutines wait for a CPU: the median of about the last 10 seconds. From 0.05, the node's status has a warning.",
			func(m *Moment) float64 { return m.Stats.RunQueueDelay.Seconds() }),
		gauge("noria_outage_seconds",
			"Time since the node lost contact with a quorum of holders, leaving on_lost to decide all checks; 0 while it has contact.",
			func(m *Moment) float64 {
				return m.Node.Outage.Seconds()
			}),
		gauge("noria_deciding", "1 while a quorum (more than half) of holders hears from the node; 0 on a gateway.",
			func(m *Moment) float64 { return boolToFloat(m.Node.Deciding) }),
		gauge("noria_stepped_down",
			"1 while the node holds no keys because its disk or a link to another holder has failed.", func(m *Moment) float64 {
				return boolToFloat(m.Node.SteppedDown != "" && m.Node.SteppedDown == m.Node.Node)
			}),
		counter("noria_checks_degraded_total", "Checks decided by on_lost, without their holder.",
			func(m *Moment) float64 { return float64(m.Node.Degraded) }),
		counter("noria_checks_repeated_total", "Checks rejected by a cached denial from their holder.",
			func(m *Moment) float64 { return float64(m.Node.Repeated) }),
		counter("noria_checks_leased_total", "Checks admitted using tokens leased from holders.",
			func(m *Moment) float64 { return float64(m.Node.Leased) }),
	}
}

func policyTable() []Metric {
	return []Metric{
		intGauge("noria_ledger_entries",
			"Override, grant and API key entries on the node, including removed and expired ones.", func(m *Moment) int {
				return m.Node.Ledger.Entries
			}),
		intGauge("noria_ledger_unsaved", "1 while the node cannot write its copy of the ledger to disk, otherwise 0.",
			func(m *Moment) int { return min(len(m.Node.Ledger.Unsaved), 1) }),
		gauge("noria_policies", "Distinct policies in use across the cluster; 1 if all members agree.",
			func(m *Moment) float64 { return float64(m.Node.Policies) }),
		gauges("noria_policy_info", "Always 1, labeled with the hash of the node's active policy.",
			[]string{"hash"}, func(m *Moment, put put) {
				if m.Node.Policy != "" {
					put(1, m.Node.Policy)
				}
			}),
		counters("noria_config_reloads_total", "Configuration file reloads, by result: ok or refused.",
			[]string{"result"}, func(m *Moment, put put) {
				if r := m.Reloads; r != nil {
					put(float64(r.OK), "ok")
					put(float64(r.Refused), "refused")
				}
			}),
		gauges("noria_config_stale",
			"1 while the node rejects the current configuration file and uses the previous version.", nil, func(m *Moment, put put) {
				if m.Reloads != nil {
					put(boolToFloat(m.Reloads.Stale))
				}
			}),
	}
}

func gatewayTable() []Metric {
	of := func(of func(m *Moment) float64) func(*Moment, put) {
		return func(m *Moment, put put) {
			if m.Gateway != nil {
				put(of(m))
			}
		}
	}
	return []Metric{
		gauges("noria_gateway_held", "Reservations held by in-flight requests.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.Held) })),
		gauges("noria_gateway_unsettled", "Settlements awaiting a holder's response.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.Unsettled) })),
		counters("noria_gateway_given_up_total", "Settlements abandoned, leaving the reserved tokens spent.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.Given) })),
		counters("noria_gateway_unlogged_total", "Access log lines dropped because the log was too slow or unwritable.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.Unlogged) })),
		counters("noria_gateway_streams_ended_total",
			"Streams terminated early because a dollar or token limit rejected their next slice.", nil, of(func(m *Moment) float64 {
				return float64(m.Gateway.EndedStreams)
			})),
		gauges("noria_gateway_body_memory_bytes", "Memory used by fully buffered request bodies.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.BodyMemory) })),
		gauges("noria_gateway_body_file_bytes", "Size of request bodies buffered in temporary files.",
			nil, of(func(m *Moment) float64 { return float64(m.Gateway.BodyFiles) })),
		counters("noria_gateway_no_room_total",
			"Requests rejected because neither memory nor files had space to buffer their bodies.", nil, of(func(m *Moment) float64 {
				return float64(m.Gateway.NoRoom)
			})),
	}
}

func tokensTable() []Metric {
	labels := []string{"route", "model", "tier"}
	return []Metric{
		counters("noria_llm_calls_total", "LLM calls that used tokens, by route, model and caller tier.", labels, func(m *Moment, put put) {
			for _, t := range m.Tokens {
				put(float64(t.Calls), t.Route, t.Model, t.Tier)
			}
		}),
		counters("noria_llm_tokens_total",
			"LLM tokens, as reported by upstreams or otherwise estimated, by kind: input (uncached), cached input, or output.",
			append(labels, "kind"), func(m *Moment, put put) {
				for _, t := range m.Tokens {
					put(float64(t.Input-min(t.Cached, t.Input)), t.Route, t.Model, t.Tier, "input")
					put(float64(t.Cached), t.Route, t.Model, t.Tier, "cached")
					put(float64(t.Output), t.Route, t.Model, t.Tier, "output")
				}
			}),
		counters("noria_llm_cost_usd_total",
			"LLM spend in dollars on routes with a usd limit. Background work is counted once its usage is known.",
			labels, func(m *Moment, put put) {
				for _, t := range m.Tokens {
					if t.Money > 0 {
						put(float64(t.Money)/1e9, t.Route, t.Model, t.Tier)
					}
				}
			}),
		counters("noria_llm_usage_total",
			"LLM usage, as reported by upstreams or otherwise estimated, by route, model, caller tier, provider service tier and kind. Kinds do not overlap; all count tokens except seconds, images and searches.",
			append(labels, "service_tier", "kind"), func(m *Moment, put put) {
				for _, u := range m.Usage {
					put(float64(u.Amount), u.Route, u.Model, u.Tier, u.ServiceTier, u.Kind)
				}
			}),
		counters("noria_llm_unreported_total",
			"LLM calls whose usage the gateway did not see, by reason: estimated, uncounted, unrecorded, interrupted or pending.",
			[]string{"route", "path", "reason"}, func(m *Moment, put put) {
				for _, u := range m.Unreported {
					put(float64(u.Calls), u.Route, u.Path, u.Reason)
				}
			}),
		counters("noria_gateway_upstream_requests_total",
			"Requests sent to each upstream, including retries, by status: 1xx to 5xx, error (no response) or canceled.",
			[]string{"route", "upstream", "status"}, func(m *Moment, put put) {
				for _, u := range m.UpstreamRequests {
					put(float64(u.Count), u.Route, u.Upstream, u.Status)
				}
			}),
	}
}

func rlsTable() []Metric {
	return []Metric{
		counters("noria_rls_hits_total",
			"Rate limit service hits, by rule and result: ok, over, or shadow if the limit was exceeded but not enforced.",
			[]string{"rule", "result"}, func(m *Moment, put put) {
				if m.RLS == nil {
					return
				}
				for _, c := range m.RLS.Counts {
					put(float64(c.Allowed), c.Rule, "ok")
					put(float64(c.Over), c.Rule, "over")
					put(float64(c.Shadowed), c.Rule, "shadow")
				}
			}),
		counters("noria_rls_reloads_total", "Reloads of the rate limit service rules, by result: ok or refused.",
			[]string{"result"}, func(m *Moment, put put) {
				if m.RLS != nil {
					put(float64(m.RLS.Reloads.OK), "ok")
					put(float64(m.RLS.Reloads.Refused), "refused")
				}
			}),
		gauges("noria_rls_stale",
			"1 while the node rejects the current rate limit service rules and uses the previous version.", nil, func(m *Moment, put put) {
				if m.RLS != nil {
					put(boolToFloat(m.RLS.Reloads.Stale))
				}
			}),
	}
}

// A Certificate is a certificate file in use.
type Certificate struct {
	Setting string // the flag that names the file, or the route
	certs.Lifetime
}

func certificatesTable() []Metric {
	of := func(when func(c *Certificate) time.Time) func(*Moment, put) {
		return func(m *Moment, put put) {
			for i := range m.Certificates {
				c := &m.Certificates[i]
				put(float64(when(c).Unix()), c.Setting, c.File)
			}
		}
	}
	labels := []string{"setting", "file"}
	return []Metric{
		gauges("noria_certificate_not_after_timestamp_seconds",
			"Unix time when a certificate file expires, by the flag or route that uses it: the earliest expiration in a chain, or the next one in a CA bundle.", labels,
			of(func(c *Certificate) time.Time { return c.Ends })),
		gauges("noria_certificate_not_before_timestamp_seconds",
			"Unix time when the certificate with the reported expiration became valid.", labels,
			of(func(c *Certificate) time.Time { return c.Begins })),
	}
}

// A Port has the counts of the connections to one port.
type Port struct {
	Name string // of its flag
	shed.ConnStats
}

func overloadTable() []Metric {
	return []Metric{
		counters("noria_requests_shed_total",
			"Requests rejected by load shedding, by entry point and priority: give, check or read. The entry sync counts sync checks from any port.",
			[]string{"entry", "priority"}, func(m *Moment, put put) {
				for _, c := range m.Shed.Counts {
					put(float64(c.Shed), c.Entry.String(), c.Priority.String())
				}
				total := m.Stats.Shed
				if m.Gateway != nil {
					total += m.Gateway.Shed
				}
				put(float64(total), "sync", shed.Check.String())
			}),
		gauge("noria_overloaded", "1 while the node is overloaded: it rejects reads and delays checks.",
			func(m *Moment) float64 { return boolToFloat(m.Shed.Overloaded) }),
		gauge("noria_calls_under_way", "In-flight requests to --http, --api and --grpc.",
			func(m *Moment) float64 { return float64(m.Shed.Calls) }),
		gauge("noria_calls_held", "In-flight requests delayed because the node is overloaded.",
			func(m *Moment) float64 { return float64(m.Shed.Held) }),
		gauges("noria_connections", "Open connections, by port.", []string{"port"}, func(m *Moment, put put) {
			for _, p := range m.Ports {
				put(float64(p.Open), p.Name)
			}
		}),
		counters("noria_connections_refused_total",
			"Connections closed immediately, by reason: full if the port had too many, client if one address had too many.",
			[]string{"port", "reason"}, func(m *Moment, put put) {
				for _, p := range m.Ports {
					put(float64(p.Full), p.Name, "full")
					put(float64(p.Crowded), p.Name, "client")
				}
			}),
		counters("noria_clients_stalled_total",
			"Responses, streams and connections terminated because the client stopped reading.",
			[]string{"port"}, func(m *Moment, put put) {
				for _, p := range m.Ports {
					n := p.Stalled
					switch {
					case p.Name == "grpc":
						n += m.Shed.Stalled
					case p.Name == "http" && m.Gateway != nil:
						n += m.Gateway.Stalled
					}
					put(float64(n), p.Name)
				}
			}),
		counter("noria_checks_shared_total",
			"Checks decided by a bucket shared between keys because their limit reached its maximum bucket count.",
			func(m *Moment) float64 {
				return float64(m.Node.Shared)
			}),
	}
}

// stateTable returns the persistence metrics, which are absent without a state directory.
func stateTable() []Metric {
	of := func(of func(s *cluster.StateStatus) float64) func(*Moment, put) {
		return func(m *Moment, put put) {
			if s := m.Node.State; s != nil {
				put(of(s))
			}
		}
	}
	return []Metric{
		gauges("noria_state_saved_timestamp_seconds",
			"Unix time of the node's last bucket snapshot; 0 before the first.", nil, of(func(s *cluster.StateStatus) float64 {
				if s.Saved.IsZero() {
					return 0
				}
				return float64(s.Saved.UnixNano()) / float64(time.Second)
			})),
		gauges("noria_state_save_seconds", "Duration of the last snapshot.",
			nil, of(func(s *cluster.StateStatus) float64 { return s.Took.Seconds() })),
		gauges("noria_state_bytes", "Size of the last snapshot.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Bytes) })),
		gauges("noria_state_partitions", "Partitions in the last snapshot, including replicas.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Partitions) })),
		counters("noria_state_failures_total", "Failed snapshots; the previous snapshot is kept.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Failures) })),
		gauges("noria_state_skipped_files", "Files skipped at startup because they were partially written or corrupted.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Skipped) })),
		gauges("noria_state_unmerged_partitions", "Partitions loaded at startup and not yet merged with other nodes' persisted state.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Unmerged) })),
		gauges("noria_state_unknown_partitions",
			"Partitions held by the node whose usage data is missing and not yet recovered or abandoned.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Unknown) })),
		gauges("noria_state_journal_bytes", "Size of the journal (write-ahead log) since the last snapshot began.",
			nil, of(func(s *cluster.StateStatus) float64 { return float64(s.JournalBytes) })),
		gauges("noria_state_journal_failing",
			"1 while the journal cannot be written, so checks with sync durability follow on_lost.",
			nil, of(func(s *cluster.StateStatus) float64 {
				return boolToFloat(s.JournalErr != "")
			})),
	}
}
