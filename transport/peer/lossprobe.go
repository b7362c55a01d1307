package peer

import (
	"time"
)

// A loss probe is an empty frame that lets TCP detect tail loss early. The first goes out when a
// response is lossProbeInterval later than usual. Probes can be lost too, so quickLossProbes follow
// at that interval. Intervals then double, because the peer is probably just slow.
const (
	lossProbeInterval = 8 * time.Millisecond
	quickLossProbes   = 4
	maxLossProbes     = 9

	// minRetransmitTimeout is when Linux retransmits without a probe. Probing a peer that usually
	// takes longer would only add to its load.
	minRetransmitTimeout = 200 * time.Millisecond
)

// scheduleLossProbe triggers a probe if one is due, and returns when the next is. It continues
// after the caller gives up, because a loss also delays the next request. It skips probes after a
// stall: the response may be unread, and the machine is busy.
func (l *link) scheduleLossProbe(now instant, stalled bool) (next instant) {
	if !l.hasSent.Load() { // the timeout scan visits all links, and most are idle
		return never
	}
	late := lossProbeInterval + instant(l.responseTime.Load())
	l.flightMu.Lock()
	s, sent := l.session, l.inFlight.oldest()
	if s == nil || sent == never || l.lossProbes == maxLossProbes || late >= minRetransmitTimeout {
		l.hasSent.Store(sent != never)
		l.flightMu.Unlock()
		return never
	}
	next = sent + late + lossProbeDelay(l.lossProbes)
	due := next <= now
	if due {
		l.lossProbes++
		next = now + lossProbeDelay(l.lossProbes) - lossProbeDelay(l.lossProbes-1)
	}
	l.flightMu.Unlock()
	if due && !stalled {
		signal(s.lossProbe)
	}
	return next
}

// lossProbeDelay returns the next probe's offset from the first.
func lossProbeDelay(sent int) instant {
	if sent <= quickLossProbes {
		return lossProbeInterval * instant(sent)
	}
	return lossProbeInterval * (quickLossProbes - 2 + 2<<(sent-quickLossProbes))
}

// lossProbeKeepalive bounds the time between probes. Their echoes suppress gRPC's keepalive pings,
// for which a Mount's server would by default close the connection.
const lossProbeKeepalive = keepaliveTime - 2*time.Second

// sendLossProbe sends an empty frame, which only the server echoes. These packets make TCP
// retransmit a lost tail after one round trip instead of 200 ms.
func (s *session) sendLossProbe() {
	s.keepalive.Reset(lossProbeKeepalive)
	_ = s.conn.Send(nil) // the reader receives the reason
}
