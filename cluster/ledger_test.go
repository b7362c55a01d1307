package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The ledger is the replicated set of overrides and API keys. Amend applies the change that a
// callback (the plan) computes, and pushes it to all members. Records are its audit history.

func tryAmend(n *cluster.Node, a ledger.Amendment) (ledger.Receipt, error) {
	return n.Amend(context.Background(), func(time.Time, ledger.View) (ledger.Amendment, error) { return a, nil })
}

// entriesOf parses key=value, -key (removed) and !key (final).
func entriesOf(texts ...string) (a ledger.Amendment) {
	for _, text := range texts {
		key, value, _ := strings.Cut(strings.TrimLeft(text, "-!"), "=")
		a.Entries = append(a.Entries,
			ledger.Entry{Key: key, Value: value, State: map[byte]ledger.State{'-': ledger.Removed, '!': ledger.Final}[text[0]]})
	}
	return a
}

func amend(t *testing.T, n *cluster.Node, texts ...string) ledger.Receipt {
	t.Helper()
	r, err := tryAmend(n, entriesOf(texts...))
	if err != nil {
		t.Fatalf("Amend(%q): %v", texts, err)
	}
	return r
}

// ledgerOf formats n's ledger (replicated overrides and API keys) as for entriesOf, without history.
func ledgerOf(n *cluster.Node) string {
	var texts []string
	for e := range n.Ledger().View().From("") {
		if e.Key[0] != 'h' {
			texts = append(texts, []string{e.Key + "=" + e.Value, "-" + e.Key, "!" + e.Key}[e.State])
		}
	}
	return strings.Join(texts, " ")
}

// wantLedger checks the entries and digest of all live nodes.
func wantLedger(t *testing.T, c *clustertest.Cluster, want string) {
	t.Helper()
	first := c.Node(c.Names()[0]).Status().Ledger
	for _, name := range c.Names() {
		if got, status := ledgerOf(c.Node(name)), c.Node(name).Status().Ledger; got != want || status != first ||
			status.Entries != len(strings.Fields(want)) {
			t.Errorf("%s has %q and %+v, want %q and %+v", name, got, status, want, first)
		}
	}
}

// withGateways makes gateways of nodes named g*.
func withGateways(s clustertest.Setup) clustertest.Setup {
	config := s.Config
	s.Config = func(c *cluster.Config) {
		if c.Name[0] == 'g' {
			c.Role = cluster.RoleGateway
		} else if config != nil {
			config(c)
		}
	}
	return s
}

type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) count(part string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), part)
}

func (b *logBuffer) config(c *cluster.Config) { c.Logger = slog.New(slog.NewTextHandler(b, nil)) }

// inBubble runs f as a parallel synctest.
func inBubble(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, f)
}

func TestAmendReachesAll(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var log logBuffer
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{Config: log.config}), "a", "b", "g1", "g2")
		a := entriesOf("o=1")
		a.Records = []ledger.Record{{Who: "eve", Why: "two\nlines", Action: "set", Limit: "tokens", For: "ann", Before: "0", After: "1"}}
		if r, err := tryAmend(c.Node("b"), a); err != nil || r.Members != 4 || r.Missing != nil || r.Saved {
			t.Fatalf("Amend = %+v, %v", r, err)
		}
		amend(t, c.Node("g1"), "p=2")
		wantLedger(t, c, "o=1 p=2")
		want := a.Records[0]
		want.At, want.Node = time.Now().UTC(), "b"
		if got := slices.Collect(c.Node("g2").Ledger().View().History()); !slices.Equal(got, []ledger.Record{want}) {
			t.Errorf("the history is %+v, want %+v", got, want)
		}
		if events := c.Node("b").Events(); !slices.ContainsFunc(events, func(e cluster.Event) bool {
			return e.Kind == cluster.EventAmended && *e.Change == want
		}) {
			t.Errorf("the events lack the change: %+v", events)
		}
		if n := log.count(`who=eve why="two\nlines" action=set limit=tokens for=ann before=0 after=1`); n != 1 {
			t.Errorf("the change is logged %d times", n)
		}
	})
}

func TestEmptyOrFailedAmendChangesNothing(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		n, began := c.Node("a"), time.Now()
		c.Cut("a") // a push would take a second
		if r, err := tryAmend(n, ledger.Amendment{}); err != nil || r.Missing != nil || time.Since(began) > 0 {
			t.Errorf("an empty Amend = %+v, %v after %v", r, err, time.Since(began))
		}
		_, err := n.Amend(t.Context(), func(time.Time, ledger.View) (ledger.Amendment, error) { return entriesOf("o=1"), net.ErrClosed })
		if !errors.Is(err, net.ErrClosed) {
			t.Errorf("Amend with a plan that fails: %v", err)
		}
		if _, err := tryAmend(n, entriesOf("o=1", "p="+strings.Repeat("x", 5000))); !errors.Is(err, ledger.ErrFull) {
			t.Errorf("Amend with a large entry: %v", err)
		}
		wantLedger(t, c, "")
		c.Launch("c")
		if _, err := tryAmend(c.Node("c"), entriesOf("o=1")); !errors.Is(err, cluster.ErrNotReady) {
			t.Errorf("Amend at a node that starts: %v", err)
		}
	})
}

// The records displace no events, and their events fit in reports.
func TestAmendWithManyRecords(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		long := strings.Repeat("<", 1000)
		a := ledger.Amendment{Records: slices.Repeat([]ledger.Record{{Why: long, For: long, Before: long, After: long, Who: long}}, 1000)}
		if r, err := tryAmend(c.Node("a"), a); err != nil || r.Missing != nil ||
			len(slices.Collect(c.Node("b").Ledger().View().History())) != 1000 {
			t.Fatalf("Amend = %+v, %v, or the records have not all come", r, err)
		}
		var q cluster.ReportQuery
		hasJoin, changes := false, 0
		for range 3 {
			q.Events = true
			reports, err := c.Node("b").Reports(t.Context(), func(ring.Member) cluster.ReportQuery { return q })
			if err != nil || reports[0].Err != "" {
				t.Fatal(err, reports[0].Err)
			}
			for _, e := range reports[0].Events {
				q.Boot, q.After, hasJoin = reports[0].Boot, e.Seq, hasJoin || e.Kind == cluster.EventJoined
				if e.Change != nil {
					changes += 1 + e.More
				}
			}
		}
		if !hasJoin || changes != 1000 {
			t.Errorf("the events account for %d changes, want 1000; the joins are kept: %t", changes, hasJoin)
		}
	})
}

// Both sides' changes merge. The last write wins, but a revocation always does.
func TestLedgerMergesAfterNetworkPartition(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), "a", "b", "c", "g1", "g2")
		amend(t, c.Node("a"), "key=1", "old=1")
		c.Cut("c", "g2")
		began := time.Now()
		if r := amend(t, c.Node("a"), "grant1=5", "set=early", "!key"); !slices.Equal(r.Missing, []string{"c", "g2"}) ||
			time.Since(began) != time.Second {
			t.Errorf("at the start of the network partition, Amend = %+v after %v", r, time.Since(began))
		}
		time.Sleep(15 * time.Second)
		if r := amend(t, c.Node("g2"), "grant2=7", "set=late", "key=2", "-old"); r.Members != 5 ||
			!slices.Equal(r.Missing, []string{"a", "b", "g1"}) {
			t.Errorf("during the network partition, Amend = %+v", r)
		}
		c.Heal()
		c.Settle()
		time.Sleep(3 * time.Second)
		wantLedger(t, c, "grant1=5 grant2=7 !key -old set=late")
	})
}

// A change that reached only one gateway spreads within seconds, even to empty ledgers.
func TestLedgerAfterKilledOrigin(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), "a", "b", "c", "g1", "g2")
		time.Sleep(10 * time.Second)
		c.Cut("c", "g1")
		go tryAmend(c.Node("c"), entriesOf("o=1"))
		synctest.Wait()
		c.Kill("c")
		c.Heal()
		if got := ledgerOf(c.Node("g1")) + "," + ledgerOf(c.Node("a")); got != "o=1," {
			t.Fatalf("the push has left %q, want the entry at g1 only", got)
		}
		time.Sleep(6 * time.Second)
		wantLedger(t, c, "o=1")
	})
}

// A week of isolation resurrects nothing. After two months, tombstones are gone but revocations remain.
func TestLedgerAfterLongNetworkPartitions(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		const day = 24 * time.Hour
		c := clustertest.Start(t, "a", "b")
		amend(t, c.Node("a"), "key1=1", "key2=1", "o=1", "p=1")
		time.Sleep(11 * time.Minute) // garbage collection needs some uptime
		isolateUntil := func(since time.Duration, changes ...string) {
			c.Cut("b")
			time.Sleep(5 * time.Second)
			amend(t, c.Node("a"), changes...)
			c.Node("a").ShiftLedgerClock(since)
			c.Node("b").ShiftLedgerClock(since)
			time.Sleep(5 * time.Second)
			c.Heal()
			c.Settle()
			time.Sleep(3 * time.Second)
		}
		isolateUntil(7*day, "!key1", "-o")
		wantLedger(t, c, "!key1 key2=1 -o p=1")
		isolateUntil(67*day, "!key2")
		wantLedger(t, c, "!key1 !key2 p=1")

		c.Node("b").ShiftLedgerClock(3000 * day)
		amend(t, c.Node("a"), "-p")
		amend(t, c.Node("b"), "q=ahead")
		time.Sleep(3 * time.Second)
		amend(t, c.Node("a"), "q=right")
		if a, b := ledgerOf(c.Node("a")), ledgerOf(c.Node("b")); a != "!key1 !key2 -p q=right" || b != "!key1 !key2 q=right" {
			t.Errorf("with a clock that is years ahead a node has %q, and the node with that clock %q", a, b)
		}
	})
}
