package peer

import (
	"time"
)

// A nudge is an empty frame that lets TCP detect a lost packet early. The first is sent when a
// response is nudgeInterval later than the peer's recent ones. Nudges can be lost too, so they
// repeat: quickNudges times at that interval, and then at doubling intervals, because the peer is
// probably just slow.
const (
	nudgeInterval = 8 * time.Millisecond
	quickNudges   = 4
	maxNudges     = 9
)

// nudge has the writer send a nudge if a response is late, and returns the time of the next one. It
// continues after the caller has given up, because a lost packet would delay the next request too.
// After a stall it skips due nudges: the response may be unread in the socket, and a busy machine
// must not get more work.
func (l *link) nudge(now instant, stalled bool) (next instant) {
	if !l.hasSent.Load() { // the alarm visits all links, and most are idle
		return never
	}
	late := nudgeInterval + instant(l.pace.Load())
	l.flightMu.Lock()
	s, sent := l.session, l.flight.oldest()
	if s == nil || sent == never || l.nudges == maxNudges {
		l.hasSent.Store(sent != never)
		l.flightMu.Unlock()
		return never
	}
	next = sent + late + nudgeAfter(l.nudges)
	due := next <= now
	if due {
		l.nudges++
		next = now + nudgeAfter(l.nudges) - nudgeAfter(l.nudges-1)
	}
	l.flightMu.Unlock()
	if due && !stalled {
		signal(s.nudge)
	}
	return next
}

// nudgeAfter returns the time from the first nudge until the one that follows the given number of
// nudges.
func nudgeAfter(nudges int) instant {
	if nudges <= quickNudges {
		return nudgeInterval * instant(nudges)
	}
	return nudgeInterval * (quickNudges - 2 + 2<<(nudges-quickNudges))
}

// nudgeKeepalive is the longest time between two nudges. Their echoes keep gRPC from pinging an idle
// stream: with its default settings, the server of a Mount closes connections that ping this often.
const nudgeKeepalive = keepaliveTime - 2*time.Second

// sendNudge sends an empty frame, which the peer echoes. If the last packet of either end was lost,
// TCP detects that by these later packets, and retransmits after a round trip instead of 200 ms.
// Only the serving end echoes, so an echo causes no further frame.
//
// Nodes of the previous release ignore empty frames. So a peer that has echoed none of the earlier
// nudges also gets a call that every gRPC server responds to, which costs more.
func (s *session) sendNudge() {
	if s.hasNudged && !s.hasEchoed.Load() {
		s.conn.Nudge()
	}
	s.hasNudged = true
	s.keepalive.Reset(nudgeKeepalive)
	_ = s.conn.Send(nil) // the reader receives the reason
}
