// Package planted injects bugs into cluster/internal/core for mutation testing. Each is a source edit
// applied with go build -overlay, so the product contains none. It is part of Noria's own test
// tooling.
//
// One build has all bugs, with at most one active per Core. The linker sets the default:
//
//	go build -overlay FILE -ldflags '-X github.com/noriahq/noria/cluster/internal/core.plantedBug=handoff-halves-debt'
package planted

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// An edit replaces old, which must occur exactly once, with text. In text, OLD expands to old, and
// BUG to whether the bug is active.
type edit struct{ file, old, text string }

// setup returns the edits that give each Core a field for its bug.
func setup() []edit {
	return []edit{
		{"core.go", "type Core struct {\n", `var plantedBug string

func (n *Core) plant(bug string) { n.bug, n.roster.Bug = bug, bug }

OLD	sent bucket.Instant // see handoff-by-sender-clock
	heldSince map[int]bucket.Instant // see onBystanders
`},
		{"partition.go", "n.Store.Hold(p)", "if n.heldSince == nil { n.heldSince = map[int]bucket.Instant{} }\nn.heldSince[p] = now\nOLD"},
		{"config.go", "type Config struct {\n", "OLD bug string\n"},
		{"core.go", "n.reporter = reporter{", "n.plant(plantedBug)\nOLD"},
		{quorumTable, "type Table struct {\n", "OLD Bug string\n"},
		{copiesDir + "compare.go", "type Floor[T Term] struct {\n", "OLD Bug string\n"},
		{"merge.go", "return copyFloor{", "OLD Bug: n.bug, "},
	}
}

func bugs() map[string][]edit {
	return map[string][]edit{
		// Handoffs.
		"decide-during-handoff": {{"handoff.go", "n.stopHolding(p, sending)", "if BUG { q.state = sending } else { OLD }"}},
		"resume-without-answer": {{"handoff.go", "case r == nil:", "case r == nil && BUG: n.becomeHolder(now, p, q.term)\nOLD"}},
		"accept-any-handoff": {
			{"receive.go", "id.isCoveredBy(q.accepted.get())", "OLD && !BUG"},
			{"receive.go", "if !n.acceptParcel(now, pl)", "OLD && !BUG"},
			{"receive.go", "id.repeats(q.accepted.get())", "OLD && !BUG"},
		},
		"accept-handoff-again":  {{"receive.go", "pl.Term <= q.ownTerm", "OLD && !BUG"}},
		"stale-handoff-counts":  {{"handoff.go", "q.term, q.state == stale", "OLD && !BUG"}},
		"handoff-replaces":      {{"receive.go", importParcel, "if BUG { n.Store.Drop(int(pl.Partition)) }\nOLD"}},
		"handoff-loses-buckets": {{"receive.go", importParcel, "if BUG { pl.States = nil }\nOLD"}},
		"handoff-halves-debt":   {{"receive.go", importParcel, "if BUG { for i := range pl.States { pl.States[i].Debt /= 2 } }\nOLD"}},
		"handoff-loses-loans":   {{"receive.go", importParcel, "if BUG { for i := range pl.States { pl.States[i].Lent = 0 } }\nOLD"}},
		"handoff-adds-debts": {{"receive.go", importParcel, `if BUG {
		for i := range pl.States {
			if own, ok := n.Store.State(now, int(pl.Partition), pl.States[i].Key); ok {
				pl.States[i].Debt += own.Debt
			}
		}
	}
	OLD`}},
		"handoff-by-sender-clock": {
			{"handoff.go", "m.bulk++", "if BUG && msg.Kind == Handoff { msg.Fleet = Term(now) }\nOLD"},
			{"receive.go", "from.handedAt = now", "OLD\nn.sent = bucket.Instant(msg.Fleet)"},
			{"receive.go", importParcel, "if BUG { _ = n.Store.Import(n.sent, int(pl.Partition), pl.States); pl.States = nil }\nOLD"},
		},
		"handoff-loses-request-ids":  {{"receive.go", importParcel, "if BUG { pl.IDs = nil }\nOLD"}},
		"handoff-loses-reservations": {{"receive.go", importParcel, "if BUG { pl.Reserved = nil }\nOLD"}},

		// Reservations elsewhere.
		"settled-twice": onImportReserved(`
		for i := range all {
			if r := &all[i]; r.Settled {
				r.Settled, r.MaxRefund, r.Left = false, 1<<63-1, min(r.Left, 2e9)
			}
		}`),
		"slots-never-expire": onImportReserved("for i := range all { all[i].Left = bucket.MaxReserve }"),

		// Replicas.
		"no-replicas":           {{"replicate.go", "n.seq++\n\tmsg.Round = n.seq\n", "if BUG { return }\nOLD"}},
		"replicas-not-repeated": {{"replicate.go", "n.Store.Requeue(&pl.Changes[i])", "if !BUG { OLD }"}},
		"late-change-replaces":  {{replicaStore, "c.Replaces && ordered", "OLD || BUG"}},
		"release-early":         {{"replicate.go", "q.replication.edit().onFillSent(n.seq, len(parcels))\n", "OLD if BUG { n.setHeir(m, p) }\n"}},
		"former-heir-forgotten": {{"replicate.go", "m == nil || q.replication.get().formerHeir == nil", "OLD || BUG"}},
		"changes-lose-request-ids": {
			{"replicate.go", "n.feed.take(now, n.changesToTake())\n", "OLD if BUG { for i := range all { all[i].IDs = nil } }\n"},
			{"batch.go", "if !b.addParcel(&pl)", "if BUG { for i := range pl.Changes { pl.Changes[i].IDs = nil } }\nOLD"},
		},
		"keeper-unannounced": {{"dispatch.go", "n.awaitWatermark(o, &o.Msg.Parts[i], r)", "if !BUG { OLD }"}},
		"replicas-stay":      {{"release.go", "queueRelease(m *member, p int) {\n\tif n.canRelease(m, p)", "OLD && !BUG"}},

		// Partial replicas.
		"changes-lack-lineage": {{"replicate.go", "cutChanges(now, n.Store, all)", "OLD\nif BUG { lineage = nil }"}},
		"parcels-lack-lineage": {{"parcel.go", "range chunkStates(now, p, buckets, allStates, n.sizes)", `range func() [][]store.State {
		if BUG { return slices.Collect(chunkBySize(allStates, n.sizes.parcelEntries, stateSize)) }
		return chunkStates(now, p, buckets, allStates, n.sizes)
	}()`}},

		// Claims and failover.
		"held-partitions-unchecked": {
			{"claim.go", "!m.draining || !m.rechecked", "OLD || BUG"},
			{"view.go", "heartbeatAt: math.MinInt64 / 2,", "OLD rechecked: BUG,"},
		},
		"orphan-without-all": {{"failover.go", "if c.inconclusive", "OLD && !BUG"}},
		"replica-misses-refill": {{
			"failover.go", mergeReplica,
			"if BUG { _ = n.Store.Import(now, p, n.Replicas.Export(max(0, now-3e9), p)) }\nOLD",
		}},
		"orphan-from-any-replica": {{"failover.go", "case r.Term() <= q.claim().get().mergedTerms[r.at.id]", "OLD, BUG"}},

		// Partitions that a fault does not concern.
		"fault-forgets-bystanders": onBystanders("if isFaulty { n.Store.Drop(p); n.Store.Hold(p) }"),
		"fault-rejects-bystanders": onBystanders("if isFaulty { n.Store.Freeze(p) } else { n.Store.Hold(p) }"),

		// Quorum.
		"no-fence":             {{"fence.go", "if until <= int64(now)", "if BUG { until = 1<<63 - 1 }\nOLD"}},
		"gossip-is-believed":   {{"fence.go", "n.roster.AwaitFence(m.id, until, sawOthers)", "if !BUG { OLD }"}},
		"gateways-vote":        {{quorumTable, isPresumed, "OLD || BUG && m.Gateway"}},
		"gateways-not-counted": {{quorumTable, "return t.roster.inState[present] +", "if BUG { return len(t.holders) + len(t.voters) - t.electorate.Seen() }\nOLD"}},
		"evidence-excuses-all": {{quorumTable, "return t.isGrown", "OLD && !BUG"}},
		"lost-disk-votes":      {{quorumDir + "electorate.go", "return m.counts && !hasLostDisk", "if t := e.table; BUG { return m.counts }\nOLD"}},
		"losses-add-up":        {{quorumDir + "plan.go", "isGatewayNow) && hasReplacement", "OLD && !BUG"}},

		// Concurrent drains.
		"leavers-excused": {{quorumTable, isForgotten, "OLD || BUG && m.state != present && m.Draining"}},

		// Joins during a network partition.
		"joiners-vote":  {{quorumTable, isPresumed, "OLD || BUG && m.isHolder()"}},
		"joiners-count": {{quorumTable, isPresumed, "OLD || BUG && !m.Gateway"}},

		// Gateway promotion.
		"gateway-answer-is-vote": {{"dispatch.go", "n.isPromoted", "OLD && !BUG"}},
		"gateway-answers-beats":  {{"dispatch.go", "!n.isValid(msg) || n.Gateway", "OLD && !BUG"}},
		"gateways-found-anew":    {{quorumDir + "agreement.go", "if s.set != nil", "OLD && !(BUG && m.Gateway)"}, {"dispatch.go", "n.reporter.onHeartbeat(", "if BUG { msg.MissingVoters = nil }\nOLD"}},
		"stale-gateway-is-gone":  {{quorumTable, isForgotten, "OLD || BUG && m.Gateway"}},
		"restart-ends-at-once":   {{quorumTable, "if m.counts && !m.isRetired", "OLD && BUG || m.counts && !m.isRetired"}},

		// Overlapping faults.
		"assumed-spend-stays": {{"journal.go", "n.Store.DropAssumed(now, p)", "if !BUG { OLD }"}},
		"cold-start-stays":    {{copiesMerge, "s.Store.SetKnown(s.Partition)", "if !BUG { OLD }"}},
		"handoff-unrecorded": {
			{"handoff.go", "n.recordCopy(now, p)", "if !BUG { OLD }"},
			{"partition.go", "if !isRecorded", "OLD || BUG"},
		},
		"one-disk-trusted":   {{"failover.go", "n.voters.Seen() < n.Size()", "OLD && !BUG"}},
		"stop-is-scale-down": {{quorumDir + "shutdown.go", "t.set.IsOpen()", "OLD || BUG"}},

		// The steps of a merge.
		"merge-undoes-refunds": {
			{copiesMerge, "case Includes:\n", "OLD if BUG { break }\n"},
			{copiesMerge, "case Included:\n", "OLD if BUG { break }\n"},
		},
		"merge-keeps-own-rates":   {{copiesMerge, "s.Outdate(now)", "if !BUG { OLD }"}},
		"merge-keeps-other-rates": {{copiesMerge, "\tc.outdate()", "if !BUG { OLD }"}},
		"merge-drops-cold-mark":   {{copiesMerge, "if loss.IsCold {", "if BUG && !s.Loss.IsCold { loss = Loss[T]{} }\nOLD"}},
		"merge-keeps-later-loss":  {{copiesMerge, "case loss.Version.Term > 0", "OLD && !BUG"}},
		"merge-repeats-steps":     {{copiesMerge, "if !f.IsMerging", "OLD && !BUG"}},
		"merge-omits-ancestor":    {{copiesMerge, "s.AddAncestor(now, other.Base())", "if !BUG { OLD }"}},
		"merge-unrecorded":        {{"merge.go", "case q.state == holding:\n", "OLD if BUG { break }\n"}},
		"saved-merge-unrecorded":  {{"merge.go", "q.saved().edit().onMerged(own.Description)", "OLD\nif BUG { break }"}},

		// Slow nodes.
		"extension-not-awaited": {{quorumDir + "absent.go", "t.fences.othersMayDecide()", "OLD && !BUG"}},
		"extension-unsaved":     {{quorumDir + "agreement.go", "t.fences.assume(now, r.longestFence, anyMember)", "if !BUG { OLD }"}},
		"stash-drops-replica":   {{"branch.go", "case r.maybeLastCopy", "case BUG: n.replicas.drop(p)\nOLD"}},
		"silence-is-loss":       {{"unknown.go", "MayReturn: isSilent", "OLD && !BUG"}},
		"resignation-unsaved":   {{quorumDir + "renounce.go", "a.acceptor.save()", "if !BUG { OLD }"}},

		// Saved state.
		"saved-replaces": {
			{"merge.go", "n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inSaved))", "if BUG { n.Store.Drop(p) }\nOLD"},
			{"offer.go", "n.mergeCopy(now, p, inStore, a.whole(Merge))", "if BUG { _ = n.Store.Replace(now, p, a.parcel().States) }\nOLD"},
		},
		"torn-copy-loaded":  {{"savedstore.go", "s.arriving.add(pl)", "OLD\nif BUG && pl.Chunk == 0 && s.parts[p].saved().get().Exists() { s.config.Saved.Drop(p) }"}},
		"saved-not-offered": {{"offer.go", "if n.saved.unmerged == 0", "OLD || BUG"}},
		"saved-ages-twice": {{
			"restart.go", "Load(now, then bucket.Instant, msg *Message) error {\n",
			"OLD if BUG { then -= bucket.Instant(now.Sub(then)) }\n",
		}},

		// Simultaneous faults.
		"leaves-with-last-replica": {{"partition.go", "if q.replica.get().maybeLastCopy", "OLD && !BUG"}},
		"lost-is-never-held":       {{"release.go", "q.state == absent && pl.Term >= q.term", "OLD && !BUG"}},
		"old-replica-trusted":      {{"merge.go", "f := n.parts[p].floor.get()\n", "OLD if BUG { f = versionFloor{watermark: f.watermark} }\n"}},
		"last-replica-forgotten": {
			{"core.go", "q.replica.update((*localReplica).onHolderLost)\n", "if !BUG { OLD }\n"},
			{"view.go", "q.holder == m || q.replica.get().from == m", "OLD && !BUG"},
		},
		"newcomers-found-anew": {{"failover.go", "n.cancelRestart()", "n.allHeld = !BUG\nOLD"}},
	}
}

const (
	quorumDir   = "internal/quorum/"
	quorumTable = quorumDir + "table.go"
	isPresumed  = "t.set.IsOpen() && m.presumed"
	isForgotten = "case m.state == forgotten"

	replicaStore = "replicastore.go"
	importParcel = "isComplete := a.add(pl)"
	mergeReplica = "n.mergeCopy(now, p, inStore, n.exportLocal(now, p, inReplicas))"

	copiesDir   = "internal/copies/"
	copiesMerge = copiesDir + "merge.go"
)

// onImportReserved runs code before reservations, named all, are imported.
func onImportReserved(code string) []edit {
	return []edit{
		{"receive.go", importParcel, "if all := pl.Reserved; BUG {" + code + "}\nOLD"},
		{replicaStore, "return !errors.Is(s.config.Replicas.FollowReserved(", "if BUG {" + code + "}\nOLD"},
	}
}

// onBystanders runs code in each tick, for every partition p that has had no other holder for two
// seconds and has a live heir. isFaulty is whether a voter is missing, although a quorum is left.
func onBystanders(code string) []edit {
	return []edit{{"tick.go", "n.replicateChanges(now)", `for p := range n.parts {
		q, isFaulty := &n.parts[p], n.voters.Seen() < n.Size()
		if BUG && q.state == holding && q.replication.get().heir != nil && !q.replication.get().heir.gone && now-n.heldSince[p] > 2e9 {` + code + `}
	}
	OLD`}}
}

// Names returns the names of all bugs, in order.
func Names() []string { return slices.Sorted(maps.Keys(bugs())) }

// Overlay edits the sources in the directory core, writes them to dir, and returns the path for go
// build -overlay. The error names any edit that does not apply.
func Overlay(core, dir string) (string, error) {
	sources := map[string]string{}
	for _, e := range setup() {
		if err := e.apply(core, sources, ""); err != nil {
			return "", fmt.Errorf("set up: %w", err)
		}
	}
	edits := bugs()
	for _, name := range Names() {
		for _, e := range edits[name] {
			if err := e.apply(core, sources, name); err != nil {
				return "", fmt.Errorf("plant %s: %w", name, err)
			}
		}
	}
	replace := map[string]string{}
	for name, source := range sources {
		original, err := filepath.Abs(filepath.Join(core, name))
		if err != nil {
			return "", err
		}
		replace[original] = filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(replace[original], []byte(source), 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, overlay, 0o600)
}

func (e edit) apply(core string, sources map[string]string, bug string) error {
	source, ok := sources[e.file]
	if !ok {
		b, err := os.ReadFile(filepath.Join(core, e.file))
		if err != nil {
			return err
		}
		source = string(b)
	}
	if n := strings.Count(source, e.old); n != 1 {
		return fmt.Errorf("%s has %q %d times, want once", e.file, e.old, n)
	}
	active := "n.bug"
	if strings.HasPrefix(e.file, quorumDir) {
		active = "t.Bug"
	} else if strings.HasPrefix(e.file, copiesDir) {
		active = "f.Bug"
	} else if e.file == replicaStore || strings.HasPrefix(e.old, "s.") { // a method of a part of the Core
		active = "s.config.bug"
	}
	text := strings.NewReplacer("OLD", e.old, "BUG", fmt.Sprintf("(%s == %q)", active, bug)).Replace(e.text)
	sources[e.file] = strings.Replace(source, e.old, text, 1)
	return nil
}
