package holds

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A route is the holder of a partition, with its term.
type route struct {
	holder ring.Member
	term   protocol.Term
}

// A confirmation is a refund with the holder that has confirmed it, and the Instant at which it did.
type confirmation struct {
	refund Refund
	route  route
	at     bucket.Instant
}

// confirmations has the confirmed refunds that wait for their review. Beyond maxRefunds, it drops the oldest.
type confirmations struct {
	all   []*confirmation // the oldest first
	byKey map[string]*keyConfirmations
}

// keyConfirmations has the confirmations of one key, and at least one.
type keyConfirmations struct {
	all   []*confirmation // the oldest first
	alike int             // so many of the first ones are known to have the same route
}

func (cs *confirmations) add(c *confirmation) {
	if len(cs.all) >= maxRefunds {
		cs.takeOldest()
	}
	if cs.byKey == nil {
		cs.byKey = make(map[string]*keyConfirmations)
	}
	k := cs.byKey[c.refund.Check.Request.Key]
	if k == nil {
		k = new(keyConfirmations)
		cs.byKey[c.refund.Check.Request.Key] = k
	}
	cs.all, k.all = append(cs.all, c), append(k.all, c)
}

// takeOldest removes and returns the oldest confirmation. There must be one.
func (cs *confirmations) takeOldest() *confirmation {
	c := cs.all[0]
	k := cs.byKey[c.refund.Check.Request.Key]
	cs.all[0], k.all[0] = nil, nil
	cs.all, k.all, k.alike = cs.all[1:], k.all[1:], max(k.alike-1, 0)
	if len(cs.all) == 0 {
		*cs = confirmations{} // release the memory of a peak
	} else if len(k.all) == 0 {
		delete(cs.byKey, c.refund.Check.Request.Key)
	}
	return c
}

// follow gives all confirmations the present route, and passes the refunds that had another one to resend. While the route stays
// the same, it reads only new confirmations.
func (k *keyConfirmations) follow(present route, resend func(*Refund)) {
	if k.all[0].route != present {
		k.alike = 0
	}
	for _, c := range k.all[k.alike:] {
		if c.route != present {
			c.route = present
			resend(&c.refund)
		}
	}
	k.alike = len(k.all)
}
