package metrics

import (
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/transport/peer"
)

// These tables define the cluster metrics, which read from a Moment, a snapshot of the node. In
// metric names, an "ask" is a request to a peer.

func intGauge[N int | int64 | uint64](name, help string, of func(m *Moment) N) Metric {
	return gauge(name, help, func(m *Moment) float64 { return float64(of(m)) })
}

func intCounter(name, help string, of func(m *Moment) uint64) Metric {
	return counter(name, help, func(m *Moment) float64 { return float64(of(m)) })
}

func partitionsTable() []Metric {
	return []Metric{
		intGauge("noria_ring_partitions", "Total partitions in the ring, across all holders.", func(m *Moment) int { return m.Stats.Ring }),
		intGauge("noria_partitions", "Partitions that the node holds.", func(m *Moment) int { return m.Node.Partitions }),
		intGauge("noria_partitions_wanted", "Partitions assigned to the node that it does not hold yet.",
			func(m *Moment) int { return m.Node.Wanted }),
		gauges("noria_partitions_moving",
			"Partitions being handed off: out to another node, or in from one that has promised them.",
			[]string{"direction"}, func(m *Moment, put put) {
				put(float64(m.Stats.Partitions.Out), "out")
				put(float64(m.Stats.Partitions.In), "in")
			}),
		intGauge("noria_partitions_stale",
			"Partitions that the node stores but does not serve, because another node may hold them.", func(m *Moment) int {
				return m.Stats.Partitions.Stale
			}),
		intGauge("noria_partitions_without_replica",
			"Partitions held by the node whose heir has no complete replica yet; 0 if there is no other holder.", func(m *Moment) int {
				return m.Stats.Partitions.Unreplicated
			}),
		intGauge("noria_partitions_replicated", "Partitions that the node replicates for other holders.",
			func(m *Moment) int { return m.Stats.Partitions.Replicas }),
		intGauge("noria_partition_term_max",
			"Highest term among the node's partitions. It rises when a holder changes.", func(m *Moment) uint64 {
				return uint64(m.Stats.Partitions.Term)
			}),
		counters("noria_handoffs_total", "Partitions handed off with their buckets, by direction: out or in.",
			[]string{"direction"}, func(m *Moment, put put) {
				put(float64(telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventHandedOver)), "out")
				put(float64(telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventTakenIn)), "in")
			}),
		counters("noria_promotions_total",
			"Unowned partitions that the node took over, by source: replica (failover), nothing if no replica survived, or new if they never had a holder.",
			[]string{"from"}, func(m *Moment, put put) {
				put(float64(telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventPromoted)), "replica")
				put(float64(telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventCold)), "nothing")
				put(float64(telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventFounded)), "new")
			}),
		intCounter("noria_partitions_yielded_total",
			"Partitions yielded to a holder with a higher term, for example after a network partition.", func(m *Moment) uint64 {
				return telemetry.CountMoves(&m.Stats.Partitions.Counts, telemetry.EventGivenUp)
			}),
		intCounter("noria_claims_total", "Times the node asked all members for partitions assigned to it.",
			func(m *Moment) uint64 { return m.Stats.Partitions.Claims }),
		intCounter("noria_fenced_total", "Times the node stopped deciding because it lost quorum.",
			func(m *Moment) uint64 { return m.Stats.Partitions.Fenced }),
		gauge("noria_replica_lag_seconds",
			"Replication lag: age of the oldest change that an heir has not acknowledged, or how long the last one took.",
			func(m *Moment) float64 {
				return m.Stats.Partitions.Lag.Seconds()
			}),
	}
}

func bucketsTable() []Metric {
	return []Metric{
		intGauge("noria_keys", "Buckets in memory for the node's partitions. Full buckets are dropped within 30 seconds.",
			func(m *Moment) int { return m.Node.Keys }),
		intGauge("noria_keys_max", "Maximum buckets on the node, set by --max-keys.", func(m *Moment) int { return m.Stats.MaxKeys }),
		intGauge("noria_replica_keys", "Replica buckets in memory for other holders' partitions.",
			func(m *Moment) int { return m.Stats.Replicas.Keys }),
		intGauge("noria_merge_records",
			"Records of the node's quotas that let a merge add up spend after a split brain. They count toward --max-keys.",
			func(m *Moment) int { return m.Stats.Buckets.MergeRecords }),
		intCounter("noria_keys_swept_total", "Buckets dropped after refilling completely. No state is lost.",
			func(m *Moment) uint64 { return m.Stats.Buckets.Swept }),
		intCounter("noria_keys_evicted_total", "Buckets evicted because the node was at capacity.",
			func(m *Moment) uint64 { return m.Stats.Buckets.Evicted }),
		intCounter("noria_tokens_forgotten_total",
			"Consumed tokens in evicted buckets. They may have been spent again, exceeding the limits.", func(m *Moment) uint64 {
				return m.Stats.Buckets.Forgotten
			}),
		intCounter("noria_quotas_dropped_total",
			"Quotas with recorded usage, or their replicas, evicted or not taken over because of --max-keys.",
			func(m *Moment) uint64 { return m.Node.QuotasDropped }),
		intCounter("noria_quotas_refused_total",
			"Requests for new quota keys rejected at --max-keys to avoid losing recorded usage.",
			func(m *Moment) uint64 { return m.Node.QuotasRefused }),
		intGauge("noria_reservations", "Open reservations (neither settled nor expired) on the node's keys.",
			func(m *Moment) int { return m.Node.Reservations }),
		intGauge("noria_banned_keys",
			"Keys that are banned or blocked on the node, excluding replicas. An expired ban counts until its key is used or swept.",
			func(m *Moment) int {
				return m.Stats.Buckets.Banned
			}),
		intCounter("noria_bans_total", "Bans that limits began on the node. Blocks do not count.",
			func(m *Moment) uint64 { return m.Stats.Buckets.Bans }),
		intGauge("noria_reservations_max", "Maximum reservations on the node; additional ones are rejected.",
			func(m *Moment) int { return m.Stats.MaxReservations }),
	}
}

func leasesTable() []Metric {
	return []Metric{
		intGauge("noria_leases", "Leases granted to other nodes on this node's keys, one per node and key.",
			func(m *Moment) int { return m.Stats.Lent.Nodes }),
		intGauge("noria_lease_keys", "Keys for which the node has leased out tokens.", func(m *Moment) int { return m.Stats.Lent.Keys }),
		intGauge("noria_lease_tokens", "Tokens leased to other nodes or set aside for them.",
			func(m *Moment) int64 { return m.Stats.Lent.Tokens }),
		intGauge("noria_borrowed_keys", "Keys for which the node has borrowed tokens from other holders.",
			func(m *Moment) int { return m.Stats.Borrowed.Keys }),
		intGauge("noria_borrowed_tokens", "Tokens that the node has borrowed and not spent.",
			func(m *Moment) int64 { return m.Stats.Borrowed.Tokens }),
	}
}

func gossipTable() []Metric {
	return []Metric{
		gauges("noria_members", "Known members, including this node, by role: holder, gateway, or draining.",
			[]string{"role"}, func(m *Moment, put put) {
				by := map[string]int{"holder": 0, "gateway": 0, "draining": 0}
				for _, one := range m.Node.Members {
					if one.Draining {
						by["draining"]++
					} else {
						by[string(one.Role)]++
					}
				}
				for _, role := range []string{"holder", "gateway", "draining"} {
					put(float64(by[role]), role)
				}
			}),
		intCounter("noria_refunds_given_up_total",
			"Requests in denied multi-limit checks that may remain charged, because no holder refunded them in time.",
			func(m *Moment) uint64 { return m.Stats.Unrefunded }),
		intGauge("noria_gossip_health_score", "Gossip health as measured by this node: 0 is healthy, 1 is unhealthy.",
			func(m *Moment) int { return m.Stats.Gossip.Score }),
		intCounter("noria_gossip_suspicions_total", "Times the node began to suspect that another member had failed.",
			func(m *Moment) uint64 { return m.Stats.Gossip.Suspicions }),
		intCounter("noria_gossip_refutations_total",
			"Times the node refuted other members' suspicion that it had failed.", func(m *Moment) uint64 {
				return m.Stats.Gossip.Refuted
			}),
		intCounter("noria_gossip_deaths_total", "Times this node declared another member dead.",
			func(m *Moment) uint64 { return m.Stats.Gossip.Deaths }),
		intCounter("noria_gossip_refused_total",
			"Times the node rejected a member from another cluster or with an incompatible version.", func(m *Moment) uint64 {
				return m.Stats.Gossip.Refused
			}),
	}
}

func peersTable() []Metric {
	labels := []string{"peer", "stream"}
	each := func(m *Moment, do func(l *peer.LinkStats, stream string)) {
		for i := range m.Peers.Peers {
			l := &m.Peers.Peers[i]
			do(l, l.Lane.String())
		}
	}
	return []Metric{
		gauges("noria_peer_up",
			"1 while the peer stream is open or not yet needed, by stream: checks, sync for sync checks and settlements, heartbeats, or moves for partitions and replicas.",
			labels, func(m *Moment, put put) {
				each(m, func(l *peer.LinkStats, stream string) {
					put(boolToFloat(l.State == "open" || l.State == "idle" || l.State == "opening"), string(l.ID), stream)
				})
			}),
		gauges("noria_peer_silent",
			"1 while the peer receives only probes because it has not responded to earlier requests. Checks for its keys wait unless on_lost admits them.",
			labels, func(m *Moment, put put) {
				each(m, func(l *peer.LinkStats, stream string) { put(boolToFloat(l.Silent), string(l.ID), stream) })
			}),
		gauges("noria_peer_queue_length", "Requests queued for the peer.", labels, func(m *Moment, put put) {
			each(m, func(l *peer.LinkStats, stream string) { put(float64(l.Queue), string(l.ID), stream) })
		}),
		intGauge("noria_peer_queue_max",
			"Maximum queued requests per peer; additional checks wait for space unless on_lost admits them.",
			func(m *Moment) int { return m.Peers.MaxQueue }),
		histograms("noria_peer_round_trip_seconds",
			"Time from sending a request batch to the peer until its last response.", labels, func(m *Moment, put putHistogram) {
				each(m, func(l *peer.LinkStats, stream string) { put(l.RoundTrips, string(l.ID), stream) })
			}),
		histograms("noria_peer_batch_asks", "Requests per message sent to the peer.", labels, func(m *Moment, put putHistogram) {
			each(m, func(l *peer.LinkStats, stream string) { put(l.Batches, string(l.ID), stream) })
		}),
		counters("noria_peer_asks_total",
			"Requests to all peers, by result: sent, failed, full (queue full), expired (timed out), or late (response after the timeout). A request can have several results.",
			[]string{"result"}, func(m *Moment, put put) {
				put(float64(m.Peers.Requests), "sent")
				put(float64(m.Peers.Failed), "failed")
				put(float64(m.Peers.Full), "full")
				put(float64(m.Peers.Expired), "expired")
				put(float64(m.Peers.Late), "late")
			}),
		intCounter("noria_peer_streams_opened_total", "Streams opened to peers, including reconnects.",
			func(m *Moment) uint64 { return m.Peers.Opened }),
		intGauge("noria_peer_streams", "Open inbound peer streams.", func(m *Moment) int { return m.Peers.Streams }),
		intCounter("noria_peer_refused_total", "Peer connections and streams rejected.", func(m *Moment) uint64 { return m.Peers.Refused }),
		intCounter("noria_peer_asks_answered_total", "Peer requests served by the node.",
			func(m *Moment) uint64 { return m.Peers.RequestsServed }),
		intCounter("noria_peer_asks_invalid_total", "Peer requests that could not be decoded.",
			func(m *Moment) uint64 { return m.Peers.Invalid }),
	}
}
