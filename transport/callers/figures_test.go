package callers_test

import (
	"encoding/json"
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/transport/callers"
)

// A Report and a ReportJSON have the same JSON, and each decodes what the other encodes.
func TestReportJSON(t *testing.T) {
	want := callers.Report{Limit: "team", Total: callers.ReportTotal{Keys: 2, Unit: "usd", Spent: 5}, Next: "x", Rows: []callers.LimitUsage{
		{Unit: "usd", Parts: []keyparts.Part{{Name: "org", Value: `<"ü">`}}, Size: math.MaxInt64, Spent: 1, Reserved: 20e9, Left: -5e8},
		{Unit: "requests", Size: 4, Spent: 3, Reserved: 2, Left: -1, Strikes: 2, BannedUntil: new(time.Unix(1e9, 0).UTC())},
	}}
	var documents [2]any
	for i, form := range []any{want, want.JSON()} {
		text, err := json.Marshal(form)
		if err != nil {
			t.Fatal(err)
		}
		var plain callers.Report
		var fast callers.ReportJSON
		for _, to := range []any{&plain, &fast, &documents[i]} {
			if err := json.Unmarshal(text, to); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(want, plain) + cmp.Diff(want, fast.Report()); diff != "" {
			t.Errorf("decoding a %T (-want +got):\n%s", form, diff)
		}
	}
	if diff := cmp.Diff(documents[0], documents[1]); diff != "" {
		t.Errorf("the JSON differs:\n%s", diff)
	}

	var sparse callers.ReportJSON
	if err := json.Unmarshal([]byte(`{"rows":[null,{}]}`), &sparse); err != nil || !cmp.Equal(sparse.Report().Rows, make([]callers.LimitUsage, 2)) {
		t.Errorf("rows without figures are %+v, %v", sparse.Report().Rows, err)
	}
}
