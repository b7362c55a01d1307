package callers

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/ring"
)

// A reportCursor is the end of a page. It needs no state, so any node can serve the next page.
type reportCursor struct {
	Last   reportPosition `json:"l"`
	Query  uint64         `json:"q"` // see ReportQuery.digest
	Listed uint64         `json:"d"` // digest of the keys up to Last; detects shifted pages
}

// A reportPosition is the place of a key in a report's order.
type reportPosition struct {
	Spent int64  `json:"s,omitempty"` // 0 for SortName
	Name  string `json:"n"`
	Key   string `json:"k"`
}

func (a reportPosition) compare(b reportPosition) int {
	if a.Spent != b.Spent {
		return cmp.Compare(b.Spent, a.Spent)
	}
	return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Key, b.Key))
}

func (q *ReportQuery) positionOf(k *reportRow) reportPosition {
	if q.Sort == SortName {
		return reportPosition{Name: k.name, Key: k.Key}
	}
	return reportPosition{k.Level.Spent, k.name, k.Key}
}

// digest returns a hash of the fields that all pages share.
func (q *ReportQuery) digest() uint64 {
	return ring.Hash(fmt.Sprintf("%q %q %q %q %s %s", q.Limit, q.For, q.Org, q.Search, q.Period, q.Sort))
}

// cursor decodes q.After. It returns nil for the first page. Errors wrap ErrRequest.
func (q *ReportQuery) cursor() (c *reportCursor, _ error) {
	if q.After == "" {
		return c, nil
	}
	if text, err := base64.RawURLEncoding.DecodeString(q.After); err != nil || json.Unmarshal(text, &c) != nil ||
		c == nil || c.Query != q.digest() {
		return nil, fmt.Errorf("%w: after is %q, expected the next field of the previous page, with the same filters and order",
			ErrRequest, strict.Clip(q.After))
	}
	return c, nil
}

// A pager keeps the rows of one page, from rows that arrive in any order.
type pager struct {
	query *ReportQuery
	after *reportCursor // nil for the first page

	rows    []*reportRow // at most twice the page size
	earlier uint64       // the sum of the hashes of the keys up to after
	hasNext bool
}

func (p *pager) add(k *reportRow) {
	if p.after != nil && p.query.positionOf(k).compare(p.after.Last) <= 0 {
		p.earlier += ring.Hash(k.Key)
		return
	}
	p.rows = append(p.rows, k)
	if p.query.Most > 0 && len(p.rows)/2 >= p.query.Most {
		p.trim()
	}
}

// trim sorts the rows, and drops those of later pages.
func (p *pager) trim() {
	q := p.query
	slices.SortFunc(p.rows, func(a, b *reportRow) int { return q.positionOf(a).compare(q.positionOf(b)) })
	if q.Most > 0 && len(p.rows) > q.Most {
		p.rows, p.hasNext = p.rows[:q.Most], true
	}
}

// hasShifted reports whether keys have moved across the cursor since the previous page.
func (p *pager) hasShifted() bool { return p.after != nil && p.earlier != p.after.Listed }

// finish returns the page, and the cursor of the next one or "".
func (p *pager) finish() (_ []*reportRow, next string) {
	p.trim()
	if !p.hasNext {
		return p.rows, ""
	}
	c := reportCursor{p.query.positionOf(p.rows[len(p.rows)-1]), p.query.digest(), p.earlier}
	for _, k := range p.rows {
		c.Listed += ring.Hash(k.Key)
	}
	text, _ := json.Marshal(c) // strings and numbers cannot fail
	return p.rows, base64.RawURLEncoding.EncodeToString(text)
}
