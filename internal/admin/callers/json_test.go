package callers_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/admin/callers"
)

// WriteJSON and ParseReport agree with package json.
func TestReportJSON(t *testing.T) {
	want := callers.Report{Limit: "team", Total: callers.ReportTotal{Keys: 2, Unit: "usd", Spent: 5}, Next: "x", Rows: []callers.LimitUsage{
		{Unit: "usd", Parts: []keyparts.Part{{Name: "org", Value: `<"ü">`}}, Size: math.MaxInt64, Spent: 1, Reserved: 20e9, Left: -5e8},
		{Unit: "requests", Size: 4, Spent: 3, Reserved: 2, Left: -1, Strikes: 2, BannedUntil: new(time.Unix(1e9, 0).UTC())},
	}}
	var texts [2]bytes.Buffer
	if err := errors.Join(json.NewEncoder(&texts[0]).Encode(want), want.WriteJSON(&texts[1])); err != nil {
		t.Fatal(err)
	}
	var documents [2]any
	for i := range texts {
		var unmarshaled callers.Report
		text := texts[i].Bytes()
		parsed, err := callers.ParseReport(text)
		if err := errors.Join(err, json.Unmarshal(text, &unmarshaled), json.Unmarshal(text, &documents[i])); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, unmarshaled) + cmp.Diff(want, parsed); diff != "" {
			t.Errorf("decoding %s(-want +got):\n%s", text, diff)
		}
	}
	if diff := cmp.Diff(documents[0], documents[1]); diff != "" {
		t.Errorf("the JSON differs:\n%s", diff)
	}
	if r, err := callers.ParseReport([]byte(`{"rows":[null,{}]}`)); err != nil || !cmp.Equal(r.Rows, make([]callers.LimitUsage, 2)) {
		t.Errorf("rows without figures are %+v, %v", r.Rows, err)
	}
}
