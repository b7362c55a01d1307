package election

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

const never = time.Minute

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// parseMembers reads members such as "a:holder b c:stranded", oldest first. The default is a candidate.
func parseMembers(text string) (members []gossip.Member) {
	for word := range strings.FieldsSeq(text) {
		id, state, _ := strings.Cut(word, ":")
		m := gossip.Member{ID: ring.Member(id), Boot: uint64(id[0]), Draining: state == "draining"}
		m.Stranded, m.Retiring = state == "stranded", state == "retiring" || strings.HasPrefix(state, "names-")
		m.Candidate = state == "" || m.Stranded
		m.Gateway = m.Candidate
		if successor, ok := strings.CutPrefix(state, "names-"); ok {
			m.Successor = parseMembers(successor)[0].IncarnationID()
		}
		members = append(members, m)
	}
	return members
}

// viewOf returns the view of member m. Its connections must not be used.
func viewOf(members []gossip.Member) *peers.View {
	v := new(peers.View)
	for _, m := range members {
		peer := &peers.Member{Member: m}
		if m.ID != "m" {
			peer.Conn = struct{ protocol.Peer }{}
		}
		v.Add(peer, &m)
	}
	return v
}

// A candidate is member m of a cluster that wants three holders. Its gossip and core send nothing.
type candidate struct {
	*Election
	gossip    *gossip.Gossip
	isLeaving bool
}

func newCandidate() *candidate {
	store := func() *store.Store { return must(store.New(store.Config{Partitions: 1})) }
	state := must(core.New(core.Config{Self: "m", Boot: 'm', Gateway: true, Store: store(), Replicas: store(), Partitions: 1}))
	c := &candidate{gossip: must(gossip.New(gossip.Config{ID: "m", Boot: 'm', PeerAddr: "127.0.0.1:1", Gateway: true, Candidate: true}))}
	c.Election = New(Config{
		Self: "m", Boot: 'm', Auto: true, Holders: 3, Log: slog.New(slog.DiscardHandler),
		Now: func() bucket.Instant { return 0 }, IsLeaving: func() bool { return c.isLeaving }, Inspect: func(f func(*core.Core)) { f(state) },
	})
	return c
}

// run reviews the members whenever that is due, and returns the time until the promotion or the timeout.
func (c *candidate) run(members string, timeout time.Duration) time.Duration {
	v, began, end := viewOf(parseMembers(members)), time.Now(), time.After(timeout)
	for c.Review(c.gossip, v); c.gossip.ElectionState().Candidate; c.Review(c.gossip, v) {
		select {
		case <-c.Due():
		case <-end:
			return timeout
		}
	}
	return time.Since(began)
}

func TestPromotionDelay(t *testing.T) {
	for name, test := range map[string]struct {
		members              string
		hadVoters, isLeaving bool
		want                 time.Duration
	}{
		"enough holders":                {members: "a:holder b:holder c:holder m", want: never},
		"oldest candidate":              {members: "a:holder b:holder m n", want: promotionDelay},
		"younger candidate":             {members: "a:holder b:holder c m", want: never},
		"successor":                     {members: "a:holder b:holder c:names-m d m", want: 0},
		"leaving successor":             {members: "a:holder c:names-m m", isLeaving: true, want: never},
		"bootstrap":                     {members: "a m n", want: bootstrapDelay},
		"holders may be unreachable":    {members: "a:stranded m n", want: never},
		"voters exited, selected last":  {members: "a:stranded b m n", hadVoters: true, want: 0},
		"voters exited, selected first": {members: "m n o", hadVoters: true, want: recoveryDelay},
		"voters exited, not selected":   {members: "a b c m", hadVoters: true, want: never},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCandidate()
			c.isLeaving = test.isLeaving
			if test.hadVoters {
				c.observeVoters(3)
			}
			if got := c.run(test.members, never); got != test.want || c.IsSelected() != (got != never) {
				t.Errorf("%s: promoted after %v (selected: %v), want %v", name, got, c.IsSelected(), test.want)
			}
		})
	}
}

// The delay runs while the candidate stays selected, whoever else joins, and otherwise restarts.
func TestPromotionNeedsUninterruptedSelection(t *testing.T) {
	const lacking = "a:holder b:holder m"
	for between, want := range map[string]time.Duration{lacking + " n": promotionDelay / 2, lacking + " n:holder": promotionDelay} {
		synctest.Test(t, func(t *testing.T) {
			c := newCandidate()
			c.run(lacking, promotionDelay/4)
			c.run(between, promotionDelay/4)
			if got := c.run(lacking, never); got != want {
				t.Errorf("after %q: promoted in %v, want %v", between, got, want)
			}
		})
	}
}

func TestSuccessorInheritsSeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCandidate()
		c.run("a:holder b:names-m c:holder m", never)
		if got := c.gossip.ElectionState(); got != (gossip.ElectionState{Seat: "b"}) {
			t.Errorf("standing: %+v", got)
		}
	})
}

// A node holds from its start if it is alone, or joins holders that need every candidate.
func TestBegin(t *testing.T) {
	for members, want := range map[string]bool{
		"m": true, "a:holder m n": true, "m n": false, "a:holder m n o": false, "a:holder b:holder c:holder m": false,
	} {
		c := newCandidate()
		c.Begin(c.gossip, parseMembers(members))
		if got := !c.gossip.ElectionState().Candidate; got != want {
			t.Errorf("%s: promoted %v, want %v", members, got, want)
		}
	}
}

// Holder m names its successor once a rollout wave has ended. It does not wait for other successions.
func TestSuccessorIsNamedAfterWave(t *testing.T) {
	for name, test := range map[string]struct {
		others   string
		isLate   bool
		joinsFor time.Duration
		want     time.Duration
	}{
		"single leaver":       {others: "a:holder b:holder", want: quietPeriod},
		"short of CPU":        {isLate: true, want: waveWait},
		"another node drains": {others: "a:draining b:holder", want: waveWait},
		"nodes join":          {joinsFor: 3 * time.Second, want: 3*time.Second + quietPeriod},
		"nodes keep joining":  {joinsFor: never, want: maxQuietWait},
		"others retire":       {others: "a:retiring b:retiring n:retiring", want: waveWait},
		"two successions":     {others: "n:names-x o:names-y", want: waveWait},
	} {
		var r retirement
		var waited time.Duration
		members := slices.Concat(parseMembers("z m:retiring"), parseMembers(test.others))
		for ; waited < never; waited += quietPeriod / 4 {
			if waited <= test.joinsFor {
				members[0].Boot++
			}
			if r.mayNameSuccessor(time.Unix(0, 0).Add(waited), members, "m", test.isLate) {
				break
			}
		}
		if waited != test.want {
			t.Errorf("%s: named after %v, want %v", name, waited, test.want)
		}
	}
}

// A retiring holder waits until its successor has taken the seat, or for a part of its drain time.
func TestRetirement(t *testing.T) {
	const drainTime, acceptAfter = 10 * time.Second, time.Second
	for name, test := range map[string]struct {
		members string
		accepts bool
		want    time.Duration
	}{
		"no candidate":          {"a:holder b:holder m:holder", false, 0},
		"surplus holder":        {"m:holder n:holder o:holder p:holder q", false, 0},
		"the successor accepts": {"a:holder b:holder m:holder n o", true, acceptAfter},
		"the successor hangs":   {"a:holder b:holder m:holder n o", false, drainTime * 3 / 5},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, members, began := newCandidate(), parseMembers(test.members), time.Now()
			c.promote(c.gossip, "")
			c.isLeaving = true
			ctx, cancel := context.WithTimeout(t.Context(), drainTime)
			go func(v *peers.View) {
				defer cancel()
				c.AwaitSuccessor(ctx, v, false, func() time.Duration { return time.Hour })
			}(viewOf(members))
			for newest := &members[len(members)-1]; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				if test.accepts && time.Since(began) == acceptAfter && c.gossip.ElectionState().Successor == newest.IncarnationID() {
					newest.Gateway, newest.ElectionState = false, gossip.ElectionState{Seat: "m"}
				}
				c.Review(c.gossip, viewOf(members))
			}
			c.Review(c.gossip, viewOf(members))
			if took := time.Since(began).Round(quietPeriod / 2); took != test.want || c.gossip.ElectionState().Retiring != (took > 0) {
				t.Errorf("%s: waited %v, want %v; standing %+v", name, took, test.want, c.gossip.ElectionState())
			}
			c.EndRetirement()
			c.Review(c.gossip, viewOf(members))
			if c.gossip.ElectionState().Retiring {
				t.Errorf("%s: still retiring after the handoff", name)
			}
		})
	}
}
