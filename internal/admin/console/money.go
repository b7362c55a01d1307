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
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/money"
)

// parse converts q, whose amounts are dollars for a money key.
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
		return r, fmt.Errorf("%w: %w", failure.ErrRequest, err)
	}
	return r, nil
}

// A keyJSON encodes a response about a key. Members report money as tokens, so it converts a money
// key's amounts to dollar strings.
type keyJSON struct {
	key      string
	response any
}

// MarshalJSON implements json.Marshaler.
func (a keyJSON) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(a.response)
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

// inDollars converts the amounts and limits in the JSON field value v, in place.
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
