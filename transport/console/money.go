package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/transport"
)

// parse returns the request that q stands for. If the key holds money, q has dollars.
func (q *checkRequest) parse() (r bucket.Request, err error) {
	parseLimit, parseCost := bucket.ParseLimit, func(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }
	r.Key = q.Key
	if keyparts.IsMoney(q.Key) {
		parseLimit, parseCost = money.ParseLimit, money.Parse
	}
	if r.Cost, err = parseCost(cmp.Or(q.Cost.String(), "0")); err == nil {
		r.Limit, err = parseLimit(q.Limit)
	}
	if err != nil {
		return r, fmt.Errorf("%w: %w", transport.ErrRequest, err)
	}
	return r, nil
}

// An aboutKey is an answer about a key. Members report money as they report tokens, so its JSON replaces the amounts by strings
// of dollars if the key holds money.
type aboutKey struct {
	key    string
	answer any
}

// MarshalJSON implements json.Marshaler.
func (a aboutKey) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(a.answer)
	if err != nil || !keyparts.IsMoney(a.key) {
		return text, err
	}
	var fields any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&fields); err != nil {
		return nil, err
	}
	return json.Marshal(inDollars("", fields))
}

// inDollars returns v, the decoded value of the named field, with its amounts and limits in dollars. It changes v.
func inDollars(name string, v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name := range v {
			v[name] = inDollars(name, v[name])
		}
	case []any:
		for i := range v {
			v[i] = inDollars("", v[i])
		}
	case json.Number:
		if n, err := v.Int64(); err == nil && slices.Contains([]string{"burst", "level", "lent", "left", "cost", "remaining"}, name) {
			return money.Format(n)
		}
	case string:
		if l, err := bucket.ParseLimit(v); err == nil && name == "limit" {
			return money.FormatLimit(l)
		}
	}
	return v
}
