package billing

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/money"
)

// Accounts may serve one requested model at different prices. A call reserves for the dearest account
// that it may use, and pays for the one that served it. If a budget denies that, the call may still use
// the accounts where it is free.

// An offer has the names that price a call's main model in one account.
type offer struct {
	name      string // the account's own, or else the requested one
	responded string // what its last response to that name said, if that has another price; otherwise ""
}

// offers maintains the offers of a call's pricer.
type offers struct{ mc *modelCall }

// vary reports whether the call's price may depend on its account.
func (o offers) vary() bool {
	mc := o.mc
	return mc.route.countsMoney && mc.request.Model != "" && (mc.route.hasOwnNames || mc.route.hasAccounts && !mc.plugin.responders.isEmpty())
}

func (o offers) at(u *upstream.Server) offer {
	mc := o.mc
	own := u.OwnName(mc.request.Model, mc.model())
	return offer{mc.pricer.nameToPrice(own), mc.plugin.responders.get(responder{mc.shared.Route.Name, u.Account, own})}
}

// collect gets the offers of the accounts that the call may use.
func (o offers) collect() {
	if q := o.mc.shared; o.vary() {
		for u := range q.Upstream.Accounts(q.Pool) {
			o.mc.pricer.offers = append(o.mc.pricer.offers, o.at(u))
		}
	}
}

// onSent keeps the offer of the account whose response the client gets.
func (o offers) onSent() {
	if u := o.mc.shared.Upstream.Server(); u != nil && o.vary() {
		o.mc.pricer.offers = append(o.mc.pricer.offers[:0], o.at(u))
	}
}

// expectedAt returns the one name by which u is expected to charge.
func (o offers) expectedAt(u *upstream.Server) offer {
	all := o.at(u)
	return offer{name: cmp.Or(all.responded, all.name)}
}

func (o offers) isFree(at offer) bool {
	pr := o.mc.pricer
	pr.offers = []offer{at}
	return !slices.ContainsFunc(pr.admission.Models, func(group string) bool { return pr.highestPrices(group) != money.Weights{} })
}

// checkWhereFree checks a call again without the budget that has denied it, if it is free in some accounts.
func (o offers) checkWhereFree(ctx context.Context) (allowed bool, err error) {
	mc, q, v := o.mc, o.mc.shared, o.mc.shared.Verdict()
	isDenied := false
	for i := range v.Applied {
		l := &v.Limits[i]
		isDenied = isDenied || !v.Applied[i].Decision.Allowed && l.Unit == verdict.Money && !l.Blocks && !l.Scheduled
	}
	if !isDenied || mc.pricer.offers == nil || !q.Upstream.Restrict(q.Pool, func(u *upstream.Server) bool { return o.isFree(o.expectedAt(u)) }) {
		return false, nil
	}
	mc.pricer.offers = mc.pricer.offers[:0]
	for u := range q.Upstream.Accounts(q.Pool) {
		mc.pricer.offers = append(mc.pricer.offers, o.expectedAt(u))
	}
	if v.Ticket != nil {
		v.Ticket.SetUpstreams(q.Pool.Choices(&q.Upstream))
	}
	mc.setCosts()
	return mc.checkAgain(ctx)
}

// learn records the model that the call's response names, if that changes the price.
func (o offers) learn(responded string) {
	mc, u := o.mc, o.mc.shared.Upstream.Server()
	if !mc.route.countsMoney || !mc.route.hasAccounts || mc.request.Model == "" || responded == "" || u == nil {
		return
	}
	own := u.OwnName(mc.request.Model, mc.model())
	name := mc.pricer.nameToPrice(own)
	if mc.pricer.findMain(name, responded) == mc.pricer.findMain(name, "") {
		responded = ""
	}
	isNew := mc.plugin.responders.set(responder{mc.shared.Route.Name, u.Account, own}, responded)
	if isNew && o.isFree(offer{name: name}) && !o.isFree(offer{name: responded}) {
		mc.plugin.services.Logger.Warn("a free model was served by one with a price, so its first calls may have exceeded a budget",
			"route", mc.shared.Route.Name, "upstream", u.Name, "model", plugin.Clip(own), "upstream_model", plugin.Clip(responded),
			"help", "map the model to this name in the upstream's models")
	}
}

// maxResponders bounds the table, because callers choose the models' names.
const maxResponders = 1024

// A responder is a model's name in one account.
type responder struct{ route, account, model string }

// responders has the names with which models have last responded, where that changes their price. The
// zero value is empty, and safe for concurrent use.
type responders struct {
	count atomic.Int64 // of names; changed under mu

	mu    sync.RWMutex
	names map[responder]string // guarded by mu
}

func (t *responders) isEmpty() bool { return t.count.Load() == 0 }

func (t *responders) get(r responder) string {
	if t.isEmpty() {
		return ""
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.names[r]
}

// set removes r if name is "", and reports whether it has added r. In a full table, r replaces a random entry.
func (t *responders) set(r responder, name string) (isNew bool) {
	if t.get(r) == name {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	defer func() { t.count.Store(int64(len(t.names))) }()
	_, had := t.names[r]
	delete(t.names, r)
	if name == "" {
		return false
	}
	if t.names == nil {
		t.names = map[responder]string{}
	}
	for other := range t.names {
		if len(t.names) < maxResponders {
			break
		}
		delete(t.names, other)
	}
	r.model = strings.Clone(r.model)
	t.names[r] = strings.Clone(name)
	return !had
}
