package surge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/chaos/launch"
)

// settleWait is how long after the last call the budgets may differ from the bill.
const settleWait = 30 * time.Second

// Counters are sums of metrics over all nodes.
type Counters struct{ QuorumLosses, DroppedSettlements, DroppedRefunds int }

// An auditor reads metrics and budgets from the nodes' admin ports.
type auditor struct {
	nodes  []launch.Addrs
	client *http.Client
}

// newAuditor returns an auditor that uses no proxy.
func newAuditor(nodes []launch.Addrs) auditor {
	return auditor{nodes, &http.Client{Transport: &http.Transport{}, Timeout: 10 * time.Second}}
}

// audit waits for the last settlements, and sets h.Balances and h.Counters.
func (a auditor) audit(ctx context.Context, h *History, before Counters) error {
	settling, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	var unread error
	_ = launch.Poll(settling, time.Second, func() error { // Verify reports any remaining difference
		if h.Balances, unread = a.balances(ctx, h.Load.Users); unread != nil || len(h.wrongBudgets()) > 0 {
			return errors.New("not settled")
		}
		return nil
	})
	after, err := a.counters(ctx)
	h.Counters = after
	h.Counters.QuorumLosses -= before.QuorumLosses // nodes may lose it while the cluster forms
	return cmp.Or(unread, err)
}

// balances reads all budgets, including those that the provider did not bill.
func (a auditor) balances(ctx context.Context, users int) (map[Budget]Balance, error) {
	all := map[Budget]Balance{}
	for user := range users {
		for _, b := range budgetsOf(user) {
			if _, isRead := all[b]; isRead || b.Owner == "" { // a user's response includes the company
				continue
			}
			if err := a.readUsage(ctx, b.Owner, all); err != nil {
				return nil, fmt.Errorf("usage of %s: %w", b.Owner, err)
			}
		}
	}
	return all, nil
}

// readUsage adds the budgets that apply to a user or a team to all.
func (a auditor) readUsage(ctx context.Context, owner string, all map[Budget]Balance) error {
	body, err := a.get(ctx, a.nodes[0], "/usage?name="+owner)
	if err != nil {
		return err
	}
	var usage callers.Usage
	if err := json.Unmarshal([]byte(body), &usage); err != nil {
		return err
	}
	for _, l := range usage.Limits {
		b := Budget{Limit: l.Limit}
		if len(l.Parts) > 0 {
			b.Owner = l.Parts[0].Value
		}
		if l.Unit == "usd" {
			all[b] = Balance{Spent: l.Spent, Reserved: l.Reserved}
		}
	}
	return nil
}

// counters reads the metrics of all nodes. A missing metric is an error.
func (a auditor) counters(ctx context.Context) (c Counters, err error) {
	for _, node := range a.nodes {
		body, err := a.get(ctx, node, "/metrics")
		if err != nil {
			return c, err
		}
		for name, sum := range map[string]*int{
			"noria_fenced_total": &c.QuorumLosses, "noria_gateway_given_up_total": &c.DroppedSettlements,
			"noria_refunds_given_up_total": &c.DroppedRefunds,
		} {
			_, rest, _ := strings.Cut(body, "\n"+name+" ")
			text, _, _ := strings.Cut(rest, "\n")
			value, err := strconv.ParseFloat(text, 64)
			if err != nil {
				return c, fmt.Errorf("metric %s of %s: %w", name, node.Admin, err)
			}
			*sum += int(value)
		}
	}
	return c, nil
}

func (a auditor) get(ctx context.Context, node launch.Addrs, path string) (string, error) {
	status, body, err := launch.Get(ctx, a.client, node.Admin, path)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("GET %s: status %d, expected 200", path, status)
	}
	return body, err
}
