package schedule

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// A batch is the format's version, a flag for "follows a loss", and messages with a length prefix.
// Each message ends with tagged fields. Decoders skip unknown kinds.
const (
	wireVersion = 1
	maxText     = bucket.MaxKey
)

// The tagged fields of a join.
const (
	fieldAffinity  = 1 // 8 bytes
	fieldModel     = 2 // text
	fieldStandbys  = 3 // a byte with the index of each
	fieldSkipsDown = 4 // empty
)

var errMalformed = errors.New("malformed scheduler message")

type kind uint8

const (
	kindJoin kind = iota // from a waiter's node to the holder
	kindLeave
	kindChecked
	kindObserve
	kindDone

	kindTurn // from the holder to a waiter's node
	kindQueued
	kindRejected
	kindPaused
	kindMove // from a waiter's node to the holder
)

// A message is an event of one call. codec.message shows which fields each kind has.
type message struct {
	kind kind
	key  string
	id   uint64

	name        string
	call        order.Call
	pause       time.Duration
	took        bool
	decisions   []bucket.Decision
	feedback    order.Feedback
	used        []int64
	grants      []order.Grant
	upstream    int  // an index in Call.Upstreams
	hasUpstream bool // false in a turn from a release that chooses none
	reason      order.Reason
	retryAfter  time.Duration
}

func newBatch(followsLoss bool) []byte {
	c := codec{data: []byte{wireVersion}}
	c.flags(&followsLoss)
	return c.data
}

func appendMessage(batch []byte, m *message) []byte {
	start := len(batch)
	c := codec{data: append(batch, 0, 0, 0, 0)}
	c.message(m)
	c.data = appendFields(c.data, &m.call)
	binary.BigEndian.PutUint32(c.data[start:], uint32(len(c.data)-start-4))
	return c.data
}

func appendFields(b []byte, call *order.Call) []byte {
	if call.Affinity != 0 {
		b = protocol.AppendTagged(b, fieldAffinity, binary.BigEndian.AppendUint64(nil, call.Affinity))
	}
	if call.Model != "" {
		b = protocol.AppendTagged(b, fieldModel, []byte(call.Model))
	}
	var standbys []byte
	for i := range call.Upstreams {
		if call.Upstreams[i].IsStandby {
			standbys = append(standbys, byte(i))
		}
	}
	if standbys != nil {
		b = protocol.AppendTagged(b, fieldStandbys, standbys)
	}
	if call.SkipsDown {
		b = protocol.AppendTagged(b, fieldSkipsDown, nil)
	}
	return b
}

func decodeBatch(batch []byte) (messages []*message, followsLoss bool, _ error) {
	if len(batch) < 2 || batch[0] != wireVersion {
		return nil, false, errMalformed
	}
	for rest := batch[2:]; len(rest) > 0; {
		if len(rest) < 4 || uint64(binary.BigEndian.Uint32(rest)) > uint64(len(rest)-4) {
			return nil, false, errMalformed
		}
		end := 4 + binary.BigEndian.Uint32(rest)
		c, m := codec{data: rest[4:end], isReading: true}, new(message)
		c.message(m)
		if c.isBad {
			return nil, false, errMalformed
		}
		if err := protocol.ReadTagged(c.data, m.readField); err != nil {
			return nil, false, fmt.Errorf("scheduler message: %w", err)
		}
		messages, rest = append(messages, m), rest[end:]
	}
	return messages, batch[1]&1 != 0, nil
}

func (m *message) readField(number uint64, value []byte) (isKnown bool) {
	switch {
	case m.kind != kindJoin:
		return false
	case number == fieldAffinity && len(value) == 8:
		m.call.Affinity = binary.BigEndian.Uint64(value)
	case number == fieldModel && len(value) <= maxText:
		m.call.Model = string(value)
	case number == fieldStandbys:
		for i := range m.call.Upstreams {
			m.call.Upstreams[i].IsStandby = slices.Contains(value, byte(i))
		}
	case number == fieldSkipsDown:
		m.call.SkipsDown = true
	default:
		return false
	}
	return true
}

// A codec writes or reads the fields that it is shown, so that one function defines both directions.
type codec struct {
	data      []byte
	isReading bool
	isBad     bool
}

func (c *codec) message(m *message) {
	codeNumbers(c, &m.kind)
	codeNumbers(c, &m.id)
	c.text(&m.key)
	switch m.kind {
	case kindJoin:
		c.text(&m.name)
		c.text(&m.call.Tenant)
		c.flags(&m.call.Low, &m.call.Rejoined)
		c.fraction(&m.call.Spare)
		codeNumbers(c, &m.call.Weight)
		codeNumbers(c, &m.call.MaxQueued)
		codeNumbers(c, &m.call.Age, &m.call.MaxWait, &m.pause)
		codeList(c, &m.call.Demands, c.demand)
		c.require(len(m.call.Demands) > 0 && m.call.Age >= 0 && m.call.MaxWait >= m.call.Age)
		c.upstreams(&m.call)
	case kindChecked:
		c.flags(&m.took)
		codeList(c, &m.decisions, func(d *bucket.Decision) {
			c.flags(&d.Allowed, &d.Degraded, &d.Undecided)
			codeNumbers(c, &d.Remaining, &d.Reserved)
			codeNumbers(c, &d.RetryAfter, &d.ResetAfter)
		})
	case kindObserve:
		c.flags(&m.feedback.Rejected)
		codeNumbers(c, &m.feedback.RetryAfter)
		codeList(c, &m.feedback.Levels, func(l *order.Level) {
			c.flags(&l.HasLimit, &l.HasRemaining)
			codeNumbers(c, &l.Limit, &l.Remaining)
		})
		c.flags(&m.feedback.Failed)
		codeNumbers(c, &m.feedback.Scope)
		c.text(&m.feedback.Cause)
	case kindMove:
		codeNumbers(c, &m.upstream)
	case kindDone:
		codeList(c, &m.used, func(n *int64) { codeNumbers(c, n) })
	case kindTurn:
		codeList(c, &m.grants, func(g *order.Grant) { c.cost(&g.Cost, &g.Limit, &g.Learned) })
		c.flags(&m.hasUpstream)
		codeNumbers(c, &m.upstream)
	case kindRejected:
		codeNumbers(c, &m.reason)
		codeNumbers(c, &m.retryAfter)
	case kindPaused:
		codeNumbers(c, &m.pause)
	case kindLeave, kindQueued:
	default:
		if c.isReading {
			c.data = nil // the layout is unknown, so its tagged fields cannot be found
		}
	}
}

func (c *codec) upstreams(call *order.Call) {
	for i := range call.Demands {
		codeNumbers(c, &call.Demands[i].Initial)
	}
	codeList(c, &call.Upstreams, func(u *order.Upstream) {
		c.text(&u.Name)
		c.text(&u.Account)
		codeNumbers(c, &u.Priority)
		codeNumbers(c, &u.Delay)
		codeList(c, &u.Demands, func(i *int) {
			codeNumbers(c, i)
			c.require(*i >= 0 && *i < len(call.Demands))
		})
	})
	c.require(len(call.Upstreams) <= maxUpstreams)
}

func (c *codec) demand(d *order.Demand) {
	c.text(&d.Name)
	c.text(&d.Key)
	c.flags(&d.Estimate, &d.Learn)
	c.cost(&d.Cost, &d.Limit, &d.Learned)
	codeNumbers(c, &d.Reserve)
	codeNumbers(c, &d.MaxDelay)
	codeNumbers(c, &d.OnLost)
	durability, coldStart := bucket.WireNumbers(d.Durability, d.ColdStart)
	codeNumbers(c, &durability)
	codeNumbers(c, &coldStart)
	if c.isReading {
		d.Durability, d.ColdStart = durability, coldStart
	}
}

func (c *codec) cost(cost *int64, l *bucket.Limit, learned *order.Learned) {
	codeNumbers(c, cost, &l.Tokens, &l.Burst, &l.Queue, &learned.Amount)
	codeNumbers(c, &l.Per)
	codeNumbers(c, &l.Window)
	c.text(&l.Zone)
	c.fraction(&learned.Cut)
	c.require(!c.isReading || *cost >= 0 && *cost <= bucket.MaxQuota && learned.Amount >= 0 && l.Validate() == nil)
}

func (c *codec) require(isValid bool) bool {
	c.isBad = c.isBad || !isValid
	return !c.isBad
}

func codeNumbers[T ~uint8 | ~uint64 | ~int | ~int64](c *codec, numbers ...*T) {
	for _, n := range numbers {
		if !c.isReading {
			c.data = binary.AppendUvarint(c.data, uint64(*n))
		} else if value, size := binary.Uvarint(c.data); c.require(size > 0) {
			*n, c.data = T(value), c.data[size:]
		}
	}
}

func codeList[T any](c *codec, items *[]T, codeItem func(*T)) {
	n := uint64(len(*items))
	codeNumbers(c, &n)
	if c.isReading && n > 0 && c.require(n <= uint64(min(len(c.data), maxDemands))) {
		*items = make([]T, n)
	}
	for i := range *items {
		codeItem(&(*items)[i])
	}
}

func (c *codec) text(s *string) {
	n := uint64(len(*s))
	codeNumbers(c, &n)
	if !c.isReading {
		c.data = append(c.data, *s...)
	} else if c.require(n <= uint64(min(len(c.data), maxText))) {
		*s, c.data = string(c.data[:n]), c.data[n:]
	}
}

func (c *codec) flags(flags ...*bool) {
	var bits uint8
	for i, flag := range flags {
		if *flag {
			bits |= 1 << i
		}
	}
	codeNumbers(c, &bits)
	if c.isReading {
		for i, flag := range flags {
			*flag = bits&(1<<i) != 0
		}
	}
}

// fraction codes a number from 0 to 1. Others are clamped, and NaN is read as 0.
func (c *codec) fraction(f *float64) {
	bits := math.Float64bits(*f)
	codeNumbers(c, &bits)
	if c.isReading && math.Float64frombits(bits) > 0 {
		*f = min(math.Float64frombits(bits), 1)
	}
}
