package metrics

import (
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/certs"
	"github.com/noriahq/noria/transport/shed"
)

// tables returns the tables of all metrics.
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
		thresholdsTable(),
		tokensTable(),
		rlsTable(),
		requestsTable(),
		overloadTable(),
		stateTable(),
		certificatesTable(),
	}
}

// nodeTable returns the metrics about the node itself.
func nodeTable() []Metric {
	return []Metric{
		gauges("noria_node_info", "1, with the node's id, its role, the label of its cluster and the version of its binary.", []string{"node", "role", "cluster", "version"}, func(m *Moment, put put) {
			put(1, string(m.Node.Node), string(m.Node.Role), m.Node.Label, m.Version)
		}),
		gauge("noria_uptime_seconds", "Time since the node was started.", func(m *Moment) float64 { return m.Node.Uptime.Seconds() }),
		gauge("noria_ready", "1 if the node has joined and serves.", func(m *Moment) float64 { return truth(m.Node.Ready) }),
		gauge("noria_outage_seconds", "Time since the node lost contact with a majority of the holders, so that on_lost answers all checks; 0 while it has contact.", func(m *Moment) float64 { return m.Node.Outage.Seconds() }),
		gauge("noria_deciding", "1 while more than half of the holders hear the node; 0 at a gateway.", func(m *Moment) float64 { return truth(m.Node.Deciding) }),
		counter("noria_checks_degraded_total", "Checks answered without their holder, by the rule on_lost.", func(m *Moment) float64 { return float64(m.Node.Degraded) }),
		counter("noria_checks_repeated_total", "Checks denied by a cached denial of their holder.", func(m *Moment) float64 { return float64(m.Node.Repeated) }),
		counter("noria_checks_leased_total", "Checks admitted from tokens that holders have lent.", func(m *Moment) float64 { return float64(m.Node.Leased) }),
	}
}

// policyTable returns the metrics about the policy and the configuration file.
func policyTable() []Metric {
	return []Metric{
		whole("noria_ledger_entries", "Entries of overrides, grants and API keys at this node, including those that are removed or have ended.", func(m *Moment) int { return m.Node.Ledger.Entries }),
		whole("noria_ledger_unsaved", "1 while the node cannot write its copy of the ledger to the disk, and otherwise 0.", func(m *Moment) int { return min(len(m.Node.Ledger.Unsaved), 1) }),
		gauge("noria_policies", "Number of different policies that the members use: 1 if all agree.", func(m *Moment) float64 { return float64(m.Node.Policies) }),
		gauges("noria_policy_info", "1, with the hash of the policy that the node uses.", []string{"hash"}, func(m *Moment, put put) {
			if m.Node.Policy != "" {
				put(1, m.Node.Policy)
			}
		}),
		counters("noria_config_reloads_total", "Times that the configuration file was read again, by result: ok or refused.", []string{"result"}, func(m *Moment, put put) {
			if r := m.Reloads; r != nil {
				put(float64(r.OK), "ok")
				put(float64(r.Refused), "refused")
			}
		}),
		gauges("noria_config_stale", "1 while the node refuses the current configuration file and uses the previous version.", nil, func(m *Moment, put put) {
			if m.Reloads != nil {
				put(truth(m.Reloads.Stale))
			}
		}),
	}
}

// gatewayTable returns the metrics of the reverse proxy.
func gatewayTable() []Metric {
	of := func(of func(m *Moment) float64) func(*Moment, put) {
		return func(m *Moment, put put) {
			if m.Gateway != nil {
				put(of(m))
			}
		}
	}
	return []Metric{
		gauges("noria_gateway_held", "Reservations that requests under way hold.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.Held) })),
		gauges("noria_gateway_unsettled", "Settlements that no holder has answered yet.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.Unsettled) })),
		counters("noria_gateway_given_up_total", "Settlements that were given up, so that the reserved tokens stay spent.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.Given) })),
		counters("noria_gateway_unlogged_total", "Lines of the access log that were dropped, because it took them too slowly or could not be written.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.Unlogged) })),
		counters("noria_gateway_streams_ended_total", "Streams that were ended early because a limit of money or tokens refused their next slice.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.EndedStreams) })),
		gauges("noria_gateway_body_memory_bytes", "Memory of the request bodies that the gateway buffers as a whole.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.BodyMemory) })),
		gauges("noria_gateway_body_file_bytes", "Bytes of such bodies in temporary files.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.BodyFiles) })),
		counters("noria_gateway_no_room_total", "Requests refused because there was no room for their bodies, in memory or in files.", nil, of(func(m *Moment) float64 { return float64(m.Gateway.NoRoom) })),
	}
}

// tokensTable returns the metrics about the tokens of language models.
func tokensTable() []Metric {
	labels := []string{"route", "model", "tier"}
	return []Metric{
		counters("noria_llm_calls_total", "Calls to language models that used tokens, by route, model and tier of the caller.", labels, func(m *Moment, put put) {
			for _, t := range m.Tokens {
				put(float64(t.Calls), t.Route, t.Model, t.Tier)
			}
		}),
		counters("noria_llm_tokens_total", "Tokens of language models, as upstreams report them or else as estimated, by route, model, tier of the caller, and kind: input that was not cached, cached input, or output.", append(labels, "kind"), func(m *Moment, put put) {
			for _, t := range m.Tokens {
				put(float64(t.Input-min(t.Cached, t.Input)), t.Route, t.Model, t.Tier, "input")
				put(float64(t.Cached), t.Route, t.Model, t.Tier, "cached")
				put(float64(t.Output), t.Route, t.Model, t.Tier, "output")
			}
		}),
		counters("noria_llm_cost_usd_total", "Dollars that calls to language models have cost on routes with a limit of usd, by route, model and tier of the caller. Background work counts when its usage is known.", labels, func(m *Moment, put put) {
			for _, t := range m.Tokens {
				if t.Money > 0 {
					put(float64(t.Money)/1e9, t.Route, t.Model, t.Tier)
				}
			}
		}),
		counters("noria_llm_usage_total", "Usage of language models, as upstreams report it or else as estimated, by route, model, tier of the caller, service tier of the provider, and kind. Kinds do not overlap; they count tokens, except for seconds, images and searches.", append(labels, "service_tier", "kind"), func(m *Moment, put put) {
			for _, u := range m.Usage {
				put(float64(u.Amount), u.Route, u.Model, u.Tier, u.ServiceTier, u.Kind)
			}
		}),
		counters("noria_llm_unreported_total", "Calls to language models whose usage the gateway did not see, by route, path and reason: estimated, uncounted, unrecorded, interrupted or pending.", []string{"route", "path", "reason"}, func(m *Moment, put put) {
			for _, u := range m.Unreported {
				put(float64(u.Calls), u.Route, u.Path, u.Reason)
			}
		}),
	}
}

// rlsTable returns the metrics of Envoy's rate limit service.
func rlsTable() []Metric {
	return []Metric{
		counters("noria_rls_hits_total", "Hits of the rate limit service, by limit and result: ok, over, or shadow if the limit was exceeded but did not deny.", []string{"rule", "result"}, func(m *Moment, put put) {
			if m.RLS == nil {
				return
			}
			for _, c := range m.RLS.Counts {
				put(float64(c.Allowed), c.Rule, "ok")
				put(float64(c.Over), c.Rule, "over")
				put(float64(c.Shadowed), c.Rule, "shadow")
			}
		}),
		counters("noria_rls_reloads_total", "Times that the rules of the rate limit service were read again, by result: ok or refused.", []string{"result"}, func(m *Moment, put put) {
			if m.RLS != nil {
				put(float64(m.RLS.Reloads.OK), "ok")
				put(float64(m.RLS.Reloads.Refused), "refused")
			}
		}),
		gauges("noria_rls_stale", "1 while the node refuses the current rules of the rate limit service and uses the previous version.", nil, func(m *Moment, put put) {
			if m.RLS != nil {
				put(truth(m.RLS.Reloads.Stale))
			}
		}),
	}
}

// A Certificate is a file of certificates that a node uses.
type Certificate struct {
	Setting string // the flag that names the file, or the route
	certs.Lifetime
}

// certificatesTable returns the metrics about the validity of certificates.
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
		gauges("noria_certificate_not_after_timestamp_seconds", "When a file of certificates expires, in Unix time, by the flag or the route that names it: in a chain the first certificate to expire counts, and in a file of CAs the next one.", labels,
			of(func(c *Certificate) time.Time { return c.Ends })),
		gauges("noria_certificate_not_before_timestamp_seconds", "When the same certificate became valid, in Unix time.", labels,
			of(func(c *Certificate) time.Time { return c.Begins })),
	}
}

// A Port has the counts of the connections to one port.
type Port struct {
	Name string // of its flag
	shed.ConnStats
}

// overloadTable returns the metrics about overload.
func overloadTable() []Metric {
	return []Metric{
		counters("noria_requests_shed_total", "Requests refused because the node was overloaded, by way in and priority: give, check or read.", []string{"entry", "priority"}, func(m *Moment, put put) {
			for _, c := range m.Shed.Counts {
				put(float64(c.Shed), c.Entry.String(), c.Priority.String())
			}
		}),
		gauge("noria_overloaded", "1 while the node is overloaded: it refuses reads and holds checks back.", func(m *Moment) float64 { return truth(m.Shed.Overloaded) }),
		gauge("noria_calls_under_way", "Requests to --http, --api and --grpc that are under way.", func(m *Moment) float64 { return float64(m.Shed.Calls) }),
		gauge("noria_calls_held", "Requests under way that are held back because the node is overloaded.", func(m *Moment) float64 { return float64(m.Shed.Held) }),
		gauges("noria_connections", "Connections that are open, by port.", []string{"port"}, func(m *Moment, put put) {
			for _, p := range m.Ports {
				put(float64(p.Open), p.Name)
			}
		}),
		counters("noria_connections_refused_total", "Connections closed at once, by port and reason: full if the port had too many, client if one address had too many.", []string{"port", "reason"}, func(m *Moment, put put) {
			for _, p := range m.Ports {
				put(float64(p.Full), p.Name, "full")
				put(float64(p.Crowded), p.Name, "client")
			}
		}),
		counters("noria_clients_stalled_total", "Answers, streams and connections that were ended because their client did not read, by port.", []string{"port"}, func(m *Moment, put put) {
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
		counter("noria_checks_shared_total", "Checks decided by a bucket that several keys share because their limit has no room for more buckets.", func(m *Moment) float64 { return float64(m.Node.Shared) }),
	}
}

// stateTable returns the metrics about saved buckets. A node that does not save its buckets has none.
func stateTable() []Metric {
	of := func(of func(s *cluster.StateStatus) float64) func(*Moment, put) {
		return func(m *Moment, put put) {
			if s := m.Node.State; s != nil {
				put(of(s))
			}
		}
	}
	return []Metric{
		gauges("noria_state_saved_timestamp_seconds", "When the node has last saved its buckets, in Unix time; 0 before the first time.", nil, of(func(s *cluster.StateStatus) float64 {
			if s.Saved.IsZero() {
				return 0
			}
			return float64(s.Saved.UnixNano()) / float64(time.Second)
		})),
		gauges("noria_state_save_seconds", "Time that the last save took.", nil, of(func(s *cluster.StateStatus) float64 { return s.Took.Seconds() })),
		gauges("noria_state_bytes", "Size of the last save.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Bytes) })),
		gauges("noria_state_partitions", "Partitions in the last save, including replicas.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Partitions) })),
		counters("noria_state_failures_total", "Saves that failed; the previous save stays.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Failures) })),
		gauges("noria_state_skipped_files", "Files that were not read at the start, because they were torn or corrupted.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Skipped) })),
		gauges("noria_state_unmerged_partitions", "Partitions whose saved data was read at the start and is not merged with that of the other nodes yet.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Unmerged) })),
		gauges("noria_state_unknown_partitions", "Partitions held here whose spending is lost, until it returns or is given up.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.Unknown) })),
		gauges("noria_state_journal_bytes", "Size of the journal since the last save began.", nil, of(func(s *cluster.StateStatus) float64 { return float64(s.JournalBytes) })),
		gauges("noria_state_journal_failing", "1 while the journal cannot be written, so that checks with the durability sync follow on_lost.", nil, of(func(s *cluster.StateStatus) float64 { return truth(s.JournalErr != "") })),
	}
}
