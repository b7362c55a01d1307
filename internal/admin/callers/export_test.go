package callers_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A report lists the usage of every key under one limit. Most is its page size.

// Pages and exports list each key once, in order.
func TestReportOfManyBatches(t *testing.T) {
	testtier.Slow(t)
	const keys = 3000
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		for i := range keys {
			r := bucket.Request{
				Key: fmt.Sprintf("3:org4:%04d", i), Limit: bucket.MustParseLimit("quota 500 per day"), Cost: int64(1 + i%499),
			}
			if _, err := f.cluster.Node(f.cluster.Holder(r.Key)).Check(t.Context(), r); err != nil {
				t.Fatal(err)
			}
		}
		q := callers.ReportQuery{Limit: "org"}
		export, err := f.Export(t.Context(), q)
		var text, csv strings.Builder
		if err != nil || export.WriteJSON(&text) != nil || export.WriteCSV(&csv) != nil {
			t.Fatal("no export", err)
		}
		all, err := callers.ParseReport([]byte(text.String()))
		if err != nil || !all.Complete || len(all.Rows) != keys || all.Rows[0].Spent != 499 || csvOf(t, all) != csv.String() {
			t.Fatalf("the export has %d rows and the notes %q: %v", len(all.Rows), all.Notes, err)
		}
		q.Most = 1100
		for at := 0; at < keys; at += q.Most {
			page := reportOf(t, f.Service, q)
			if len(page.Rows) != min(q.Most, keys-at) || page.Total != all.Total || !page.Complete {
				t.Fatalf("the page at %d has %d rows, the total %+v and the notes %q", at, len(page.Rows), page.Total, page.Notes)
			}
			for i, u := range page.Rows {
				if got, want := usageLine(u), usageLine(all.Rows[at+i]); got != want {
					t.Fatalf("row %d is %s, expected %s", at+i, got, want)
				}
			}
			q.After = page.Next
		}
	})
}
