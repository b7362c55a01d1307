package gossip

import (
	"reflect"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// newsIntervals is the number of gossip intervals for which memberlist gossips after the last news. memberlist sends each
	// message 8 times in fleets of up to 9 nodes, and 24 times in fleets of 100 to 999. In each interval it sends to up to five
	// nodes.
	newsIntervals = 20

	// firstWait is how long the first news waits, so that news that follows at once is sent with it.
	firstWait = 5 * time.Millisecond

	// restInterval replaces Config.GossipInterval while there is no news. It limits the delay of news that the pacer
	// does not notice: a suspicion that this node learns from the exchange of the full state.
	restInterval = time.Second

	// aloneInterval replaces both Config.GossipInterval and Config.ProbeInterval while there is no other member.
	// It also replaces Config.ProbeInterval while the owner hears from all members in another way.
	aloneInterval = 10 * time.Second

	// heardTime is how long the owner must have heard from all members before probes become rare.
	heardTime = 3 * time.Second
)

// A pacer slows memberlist down. It makes gossip rare while there is no news, and probes rare while no node needs them.
// memberlist would look for news every Config.GossipInterval, which takes most of the processor time of an idle node.
type pacer struct {
	interval      time.Duration // the gossip interval while there is news
	probeInterval time.Duration
	isAlone       func() bool // reports whether there is no other member

	mu         sync.Mutex
	pace       pace        // guarded by mu
	noProbe    bool        // probes have the interval aloneInterval; guarded by mu
	heardSince time.Time   // since when the owner has heard from all members, or zero; guarded by mu
	tickers    tickers     // guarded by mu
	first      *time.Timer // calls endFirstProbe; guarded by mu
	timer      *time.Timer // calls changePace; nil before start and after stop; guarded by mu
	until      time.Time   // the time by which the news will have been sent often enough; guarded by mu
}

// tickers make memberlist probe and gossip.
type tickers struct{ probe, gossip *time.Ticker }

// A pace is the interval at which memberlist gossips.
type pace int

const (
	busy     pace = iota // Config.GossipInterval
	resting              // restInterval or aloneInterval
	starting             // firstWait, for one or two ticks
)

// start begins to slow t down whenever possible, until stop is called. If t has no tickers, it does nothing.
func (p *pacer) start(t tickers) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.gossip != nil && p.interval < restInterval {
		p.tickers, p.until = t, time.Now().Add(newsIntervals*p.interval)
		p.timer = time.AfterFunc(newsIntervals*p.interval, p.changePace)
	}
}

// stop ends the effect of start.
func (p *pacer) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
	}
	if p.first != nil {
		p.first.Stop()
	}
	p.timer = nil
}

// setHeard records whether the owner hears from all members. If it has done so for heardTime, and there is no news,
// probes become rare. If a member is silent, the next probe is sent at once, and the usual interval resumes.
func (p *pacer) setHeard(all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.timer == nil:
	case !all:
		if p.noProbe && !p.heardSince.IsZero() {
			p.noProbe = false
			p.tickers.probe.Reset(firstWait)
			p.first = time.AfterFunc(firstWait*3/2, p.endFirstProbe)
		}
		p.heardSince = time.Time{}
	case p.heardSince.IsZero():
		p.heardSince = time.Now()
	case !p.noProbe && p.pace == resting && time.Since(p.heardSince) >= heardTime:
		p.noProbe = true
		p.tickers.probe.Reset(max(aloneInterval, p.probeInterval))
	}
}

// endFirstProbe sets the usual interval after the probe that setHeard has started.
func (p *pacer) endFirstProbe() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil && !p.noProbe {
		p.tickers.probe.Reset(p.probeInterval)
	}
}

// onNews makes memberlist gossip at full speed for a while. It does not block, so memberlist's callbacks may call it.
func (p *pacer) onNews() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		return
	}
	p.until = time.Now().Add(newsIntervals * p.interval)
	if p.noProbe {
		p.noProbe = false
		p.tickers.probe.Reset(p.probeInterval)
	}
	if p.pace == resting {
		p.pace = starting
		p.tickers.gossip.Reset(firstWait)
		p.timer.Reset(firstWait * 3 / 2)
	}
}

// changePace is called when the pace may have to change.
func (p *pacer) changePace() {
	p.mu.Lock()
	defer p.mu.Unlock()
	left := time.Until(p.until)
	switch {
	case p.timer == nil:
	case p.pace == starting:
		p.pace = busy
		p.tickers.gossip.Reset(p.interval)
		p.timer.Reset(left)
	case left > 0: // there was more news
		p.timer.Reset(left)
	case p.isAlone():
		p.pace, p.noProbe = resting, true
		p.tickers.gossip.Reset(aloneInterval)
		p.tickers.probe.Reset(aloneInterval)
	default:
		p.pace = resting
		p.tickers.gossip.Reset(restInterval)
	}
}

// tickersOf returns the tickers of list. memberlist has no method for that, so tickersOf reads the field in which
// memberlist 0.7.0 keeps them. If another version has no such field, there are no tickers, and memberlist keeps its pace.
func tickersOf(list *memberlist.Memberlist) (t tickers) {
	all := reflect.ValueOf(list).Elem().FieldByName("tickers")
	if !all.IsValid() || all.Type() != reflect.TypeFor[[]*time.Ticker]() || all.Len() != 2 {
		return t
	}
	return tickers{probe: (*time.Ticker)(all.Index(0).UnsafePointer()), gossip: (*time.Ticker)(all.Index(1).UnsafePointer())}
}

// The types of memberlist's messages that carry no news, and of the header of a checksum.
const (
	pingType         = 0
	indirectPingType = 1
	ackType          = 2
	nackType         = 11
	checksumType     = 12
	checksumSize     = 5 // including the type
)

// carriesNews reports whether an incoming packet may have news of members, and not only a probe or its answer.
func (c Config) carriesNews(packet []byte) bool {
	if keys := c.gossipKeys(); len(keys) > 0 && len(packet) > 0 {
		if plain, err := decryptAny(keys, packet[1:], ""); err == nil { // the first byte is the version of the encryption
			packet = plain
		}
	}
	if len(packet) > checksumSize && packet[0] == checksumType {
		packet = packet[checksumSize:]
	}
	if len(packet) == 0 {
		return false
	}
	switch packet[0] {
	case pingType, indirectPingType, ackType, nackType:
		return false
	}
	return true
}
