package schedule

import (
	"cmp"
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
)

const (
	batchBytes = 16 << 10 // a batch is closed at this size, so that it delays checks only briefly
	maxBatches = 2048     // per link; more count as a lost message
	probeEvery = 200 * time.Millisecond
	keepLink   = 10 * time.Minute
)

var (
	errBacklog = errors.New("too many scheduler messages are queued")
	errOneWay  = errors.New("the holder cannot reach this node")
)

// A link carries messages to one node, in order, with one batch in flight.
//
// No message is resent. After a loss in either direction, the holder forgets the node's calls and
// starts a new session. Each reply names the session, so the node notices that, or a restart, and
// joins its waiters again. Empty batches serve as probes.
type link struct {
	node      string
	batches   [][]byte
	isSending bool
	usedAt    bucket.Instant
	sentAt    bucket.Instant

	err      error // why the last batch was lost; only probes are sent until one succeeds
	isOneWay bool  // the node has reported that its own link has an error

	hosted uint64 // the session of the node's calls here
	joined uint64 // the session of this node's calls there; 0 before the first reply
}

// unavailable returns why the node cannot order this node's calls, or nil.
func (l *link) unavailable() error {
	if l.err == nil && l.isOneWay {
		return errOneWay
	}
	return l.err
}

// links has the links of a Service. Its methods require Service.mu.
type links struct {
	service *Service
	byNode  map[string]*link
}

func (ls *links) use(node string) *link {
	l := ls.byNode[node]
	if l == nil {
		l = &link{node: strings.Clone(node), hosted: ls.service.newID()}
		ls.byNode[l.node] = l
	}
	l.usedAt = ls.service.now()
	return l
}

func (ls *links) send(node string, m *message) {
	l := ls.use(node)
	if l.err != nil || len(l.batches) > maxBatches { // either ends the session
		return
	}
	if n := len(l.batches); n == 0 || len(l.batches[n-1]) >= batchBytes {
		l.batches = append(l.batches, newBatch(false))
	}
	last := &l.batches[len(l.batches)-1]
	*last = appendMessage(*last, m)
	ls.flush(l)
}

// flush sends the next batch of l, or a probe, unless one is in flight.
func (ls *links) flush(l *link) {
	if l.isSending {
		return
	}
	s := ls.service
	l.isSending = true
	s.config.Network.Go(func() {
		var batch, reply []byte
		var err error
		s.update(func() { batch, err = l.nextBatch(s.now()) })
		if err == nil {
			reply, err = s.config.Network.Send(l.node, batch)
		}
		s.update(func() { ls.onReply(l, reply, err) })
	})
}

func (l *link) nextBatch(now bucket.Instant) ([]byte, error) {
	l.sentAt = now
	switch {
	case len(l.batches) == 0:
		return newBatch(l.err != nil), nil
	case len(l.batches) > maxBatches:
		return nil, errBacklog
	}
	batch := l.batches[0]
	l.batches[0], l.batches = nil, l.batches[1:]
	return batch, nil
}

func (ls *links) onReply(l *link, reply []byte, err error) {
	if len(reply) < replyBytes {
		err = cmp.Or(err, errMalformed)
	} else {
		err = cmp.Or(err, protocol.ReadTagged(reply[replyBytes:], func(number uint64, _ []byte) bool { return number == fieldWide }))
	}
	wasUp := l.err == nil
	l.isSending, l.err = false, err
	if err != nil {
		l.batches = nil
		if wasUp {
			ls.endSession(l)
			ls.service.waiters.onSessionLost(l.node)
		}
		return
	}
	previous := l.joined
	l.isOneWay, l.joined = reply[0] != 0, binary.BigEndian.Uint64(reply[1:])
	if l.isOneWay || previous != 0 && previous != l.joined {
		ls.service.waiters.onSessionLost(l.node)
	}
	if len(l.batches) > 0 {
		ls.flush(l)
	}
}

func (ls *links) endSession(l *link) {
	l.hosted = ls.service.newID()
	ls.service.host.forgetNode(l.node)
}

// tick probes the links that are in use or broken, and drops idle ones.
func (ls *links) tick() {
	now := ls.service.now()
	for node, l := range ls.byNode {
		switch idle := now.Sub(l.usedAt); {
		case l.isSending:
		case idle > keepLink:
			ls.endSession(l)
			delete(ls.byNode, node)
		case now.Sub(l.sentAt) >= probeEvery && (idle < tickEvery || l.unavailable() != nil):
			ls.flush(l)
		}
	}
}

// A reply has one byte for link.isOneWay, and eight for the session. Tagged fields follow.
const replyBytes = 9

// Receive handles what another node has passed to Network.Send, and returns the reply. It does no
// I/O, and keeps neither argument. After an error it has changed nothing.
func (s *Service) Receive(from string, body []byte) ([]byte, error) {
	messages, followsLoss, err := decodeBatch(body)
	if err != nil {
		return nil, err
	}
	reply := make([]byte, replyBytes)
	s.update(func() {
		l := s.links.byNode[from]
		if l == nil || len(messages) > 0 { // probes do not count as use, or two nodes would probe each other forever
			l = s.links.use(from)
		}
		if followsLoss {
			s.links.endSession(l)
		}
		binary.BigEndian.PutUint64(reply[1:], l.hosted)
		if l.err != nil {
			reply[0] = 1
			return
		}
		for _, m := range messages {
			s.deliver(l.node, m)
		}
	})
	return protocol.AppendTagged(reply, fieldWide, nil), nil
}
