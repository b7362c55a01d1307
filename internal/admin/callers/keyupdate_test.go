package callers_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
)

// API keys live in the ledger, a replicated store. Merging two ledgers by hand simulates a network
// partition that heals.

func (d keyFixture) update(u callers.KeyUpdate) callers.UpdatedKeys {
	d.t.Helper()
	a, err := d.UpdateKey(d.t.Context(), "maria", u)
	if err != nil {
		d.t.Fatal(err)
	}
	return a
}

// An update changes only the given fields and never extends expiry.
func TestUpdateKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newKeyFixture(t, clustertest.Start(t, "a").Node("a"), withKeyFile(t, "kim"))
		old := d.create(callers.KeyRequest{ID: "ann", Tier: "pro", Org: "search", Attributes: map[string]string{"site": "fra"}})
		next := d.rotate(callers.Rotation{ID: "ann", Grace: "1s"})
		for _, step := range []struct {
			update callers.KeyUpdate
			want   string // the number of changed keys, and the owner
		}{
			{callers.KeyUpdate{ID: "ann", Org: new("sales")}, "2 pro sales fra"},
			{callers.KeyUpdate{ID: "ann", Org: new("sales")}, "0 pro sales fra"},
			{callers.KeyUpdate{Name: old.Key.Name, Tier: new("free"), Org: new("")}, "1 free  fra"},
		} {
			a := d.update(step.update)
			c, err := d.finder.Caller(&http.Request{Header: http.Header{"X-Api-Key": {old.Secret}}})
			if err != nil || fmt.Sprintf("%d %s %s %s", len(a.Keys), c.Tier, c.Org, c.Attributes["site"]) != step.want {
				t.Errorf("updated %+v, and the caller is %+v, %v; want %s", a.Keys, c, err, step.want)
			}
		}
		if a := d.update(callers.KeyUpdate{Name: old.Key.Name, Org: new("slaes")}); !strings.Contains(fmt.Sprint(a.Warnings),
			`did you mean "sales"?`) {
			t.Errorf("a misspelled organization got the warnings %q", a.Warnings)
		}
		time.Sleep(time.Second)
		d.revoke(callers.Revocation{Name: next.Key.Name})
		for u, want := range map[callers.KeyUpdate]error{
			{Name: old.Key.Name, Org: new("x")}:  callers.ErrConflict,
			{Name: next.Key.Name, Org: new("x")}: callers.ErrConflict,
			{ID: "kim", Org: new("x")}:           callers.ErrConflict,
			{ID: "tom", Org: new("x")}:           callers.ErrNotFound,
			{ID: "ann", Org: new("x\x00y")}:      callers.ErrRequest,
			{ID: "ann"}:                          callers.ErrRequest,
		} {
			if _, err := d.UpdateKey(t.Context(), "maria", u); !errors.Is(err, want) {
				t.Errorf("%+v: %v, want %v", u, err, want)
			}
		}
		d.expect(old.Secret, "has expired")
		d.expect(next.Secret, "was revoked")
	})
}

// The update is across a network partition, and outlives the rotation's garbage collection.
func TestUpdateRevivesNoKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := clustertest.Start(t, "a").Node("a"), clustertest.Start(t, "b").Node("b")
		here, there := newKeyFixture(t, a, "{keys: {}}"), newKeyFixture(t, b, "{keys: {}}")
		ann, bob := here.create(callers.KeyRequest{ID: "ann"}), here.create(callers.KeyRequest{ID: "bob"})
		b.Ledger().Merge(slices.Collect(a.Ledger().View().Scan(""))...)
		time.Sleep(time.Second)
		here.revoke(callers.Revocation{ID: "ann"})
		here.rotate(callers.Rotation{ID: "bob", Grace: "1s"})
		time.Sleep(time.Second)
		there.update(callers.KeyUpdate{ID: "ann", Org: new("sales")})
		there.update(callers.KeyUpdate{ID: "bob", Org: new("sales")})
		a.Ledger().Merge(slices.Collect(b.Ledger().View().Scan(""))...)
		here.expect(bob.Secret, "has expired")
		a.Ledger().Collect(time.Now().AddDate(1, 0, 0))
		here.expect(ann.Secret, "was revoked")
		here.expect(bob.Secret, "unknown API key")
	})
}

func TestUsageOfAllTeams(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		d := keyFixture{Service: f.Service, t: t}
		d.create(callers.KeyRequest{ID: "ann", Tier: "pro", Org: "sales"})
		d.create(callers.KeyRequest{ID: "ann", Tier: "pro", Org: "sales"})
		d.revoke(callers.Revocation{Name: d.create(callers.KeyRequest{ID: "ann", Org: "legal"}).Key.Name})
		u, err := f.Usage(t.Context(), callers.UsageQuery{Name: "ann"})
		var got []string
		for _, l := range u.Limits {
			got = append(got, l.Limit+" "+keyparts.Join(l.Parts))
		}
		slices.Sort(got)
		const want = "all , org identity.org=acme, org identity.org=sales, slots identity.id=ann, tokens identity.id=ann"
		if err != nil || strings.Join(got, ", ") != want || !slices.Equal(u.Orgs, []string{"acme", "sales"}) || len(u.Notes) != 1 {
			t.Errorf("buckets %q, organizations %q, notes %q, %v", got, u.Orgs, u.Notes, err)
		}
	})
}

// Membership follows API keys and excludes other callers with the same ID. The organization keeps
// its own spend.
func TestReportOfMembers(t *testing.T) {
	withUsageCluster(t, func(t *testing.T, f *usageCluster) {
		d := keyFixture{Service: f.Service, t: t}
		f.send("Api-Key=ann cost=1")
		f.send("User=ann Org=other cost=2")
		f.send("cost=4 Api-Key=" + d.create(callers.KeyRequest{ID: "bob", Org: "sales"}).Secret)
		d.update(callers.KeyUpdate{ID: "bob", Org: new("acme")})
		for q, want := range map[[2]string]int64{{"tokens", "acme"}: 5, {"tokens", "sales"}: 0, {"org", "sales"}: 1, {"all", "acme"}: 0} {
			if r, err := f.Report(t.Context(), callers.ReportQuery{Limit: q[0], Org: q[1]}); err != nil || r.Total.Spent != want {
				t.Errorf("%s: %+v, %v; want %d spent", q, r.Rows, err, want)
			}
		}
	})
}
