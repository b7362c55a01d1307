package callers_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

// API keys created at runtime live in the ledger, a replicated store. A Finder authenticates
// requests against it and the key file. Most is a page size.

// A keyFixture is a Service with the Finder that a gateway would use.
type keyFixture struct {
	*callers.Service
	t      *testing.T
	finder *identity.Finder
}

func newKeyFixture(t *testing.T, n *cluster.Node, identities string) keyFixture {
	t.Helper()
	p, err := policy.Parse("noria.yaml",
		[]byte("identities: "+identities+
			"\nlimits: {all: {key: identity.id, tiers: {free: 1/s, pro: 9/s}}}\nroutes: {web: {limits: [all]}}\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	rules, err := admit.New(admit.Config{Policy: p, Ledger: n.Ledger()})
	if err != nil {
		t.Fatal(err)
	}
	s, err := callers.New(callers.Config{Node: n, Rules: rules})
	if err != nil {
		t.Fatal(err)
	}
	return keyFixture{s, t, rules.Current().Callers}
}

// withKeyFile returns an identities setting whose key file has "key-of-ID" for each ID.
func withKeyFile(t *testing.T, ids ...string) string {
	t.Helper()
	var text strings.Builder
	for _, id := range ids {
		fmt.Fprintf(&text, "- {sha256: %s, id: %s, tier: free}\n", identity.HashKey("key-of-"+id), id)
	}
	path := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("{keys: {file: %q}}", path)
}

func (d keyFixture) create(r callers.KeyRequest) callers.NewKey {
	d.t.Helper()
	made, err := d.CreateKey(d.t.Context(), "maria", r)
	if err != nil {
		d.t.Fatal(err)
	}
	return made
}

func (d keyFixture) rotate(r callers.Rotation) callers.NewKey {
	d.t.Helper()
	made, err := d.RotateKey(d.t.Context(), "maria", r)
	if err != nil {
		d.t.Fatal(err)
	}
	return made
}

func (d keyFixture) revoke(r callers.Revocation) []callers.Key {
	d.t.Helper()
	a, err := d.RevokeKey(d.t.Context(), "maria", r)
	if err != nil {
		d.t.Fatal(err)
	}
	return a.Keys
}

// expect requires secret to authenticate as want, or to fail with an error containing want.
func (d keyFixture) expect(secret, want string) {
	d.t.Helper()
	c, err := d.finder.Caller(&http.Request{Header: http.Header{"X-Api-Key": {secret}}})
	if err == nil && c.ID != want || err != nil && !strings.Contains(err.Error(), want) {
		d.t.Errorf("at %s the caller is %+v, %v, want %s", time.Now(), c, err, want)
	}
}

// A key works until it expires, and its secret is never stored or listed.
func TestCreatedKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		d := newKeyFixture(t, n, "{keys: {}}")
		now := time.Now().UTC()
		made := d.create(callers.KeyRequest{
			ID: "ann b", Tier: "pro", Org: "acme", Attributes: map[string]string{"team": "search"}, Expires: "2s", Why: "<new>",
		})
		want := callers.Key{
			Name: identity.HashKey(made.Secret)[:16], ID: "ann b", Tier: "pro", Org: "acme",
			Attributes: map[string]string{"team": "search"},
			State:      "active", Created: new(now.Truncate(time.Second)), Expires: new(now.Add(2 * time.Second)),
		}
		list, _ := d.Keys(callers.KeyFilter{})
		if diff := cmp.Diff([]callers.Key{want, want}, append(list.Keys, made.Key)); diff != "" || len(made.Secret) != 64 {
			t.Errorf("the key has %d bytes; listed and created (-want +got):\n%s", len(made.Secret), diff)
		}
		history, _ := d.History(callers.Filter{Name: "ann b"})
		if h := history.Changes; len(h) != 1 || h[0].Who != "maria" || h[0].Why != "<new>" ||
			h[0].Action != "create key" || !strings.Contains(h[0].After, want.Name+" active, tier pro") {
			t.Errorf("the history is %+v", h)
		}
		shown, _ := json.Marshal([]any{list, history})
		if kept := fmt.Sprint(string(shown), slices.Collect(n.Ledger().View().From(""))); strings.Contains(kept, made.Secret) {
			t.Errorf("the key is in %q", kept)
		}
		d.expect(made.Secret, "ann b")
		time.Sleep(2 * time.Second)
		d.expect(made.Secret, "has expired")
		if list, _ = d.Keys(callers.KeyFilter{}); list.Keys[0].State != "expired" {
			t.Errorf("the list is %+v", list)
		}
		if odd := d.create(callers.KeyRequest{ID: "bob", Tier: "pr"}); !strings.Contains(fmt.Sprint(odd.Warnings),
			`no limit defines tier "pr"`) {
			t.Errorf("the warnings of an unknown tier are %q", odd.Warnings)
		}
	})
}

// Bad requests change nothing, and errors never echo a secret.
func TestBadKeyRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		d, closed := newKeyFixture(t, n, "{keys: {}}"), newKeyFixture(t, n, "{header: {id: X-User}}\ntrusted_proxies: [127.0.0.1]")
		ann, gone := d.create(callers.KeyRequest{ID: "ann"}), d.create(callers.KeyRequest{ID: "gone"})
		d.create(callers.KeyRequest{ID: "two"})
		d.create(callers.KeyRequest{ID: "two"})
		d.revoke(callers.Revocation{ID: "gone"})
		before := n.Ledger().View()
		send := func(d keyFixture, request any) (err error) {
			switch r := request.(type) {
			case callers.KeyRequest:
				_, err = d.CreateKey(t.Context(), "", r)
			case callers.Revocation:
				_, err = d.RevokeKey(t.Context(), "", r)
			case callers.Rotation:
				_, err = d.RotateKey(t.Context(), "", r)
			case callers.KeyFilter:
				_, err = d.Keys(r)
			}
			return err
		}
		attributes := func(n, size int) map[string]string {
			all := map[string]string{}
			for i := range n {
				all[fmt.Sprint(i)] = strings.Repeat("v", size)
			}
			return all
		}
		for _, c := range []struct {
			fixture keyFixture
			request any
			is      error
			want    string
		}{
			{closed, callers.KeyRequest{ID: "ann"}, callers.ErrConflict, "add identities: {keys: {}}"},
			{closed, callers.Rotation{ID: "ann"}, callers.ErrConflict, "does not accept API keys"},
			{d, callers.KeyRequest{}, callers.ErrRequest, "id is missing"},
			{d, callers.KeyRequest{ID: "a\x00b"}, callers.ErrRequest, "id is invalid"},
			{d, callers.KeyRequest{ID: "a", Tier: "pro "}, callers.ErrRequest, "tier is invalid"},
			{d, callers.KeyRequest{ID: "a", Org: strings.Repeat("o", 257)}, callers.ErrRequest, "org is invalid"},
			{d, callers.KeyRequest{ID: "a", Attributes: attributes(1, 0)}, callers.ErrRequest, "needs both a name and a value"},
			{d, callers.KeyRequest{ID: "a", Attributes: attributes(33, 1)}, callers.ErrRequest, "expected at most 32"},
			{d, callers.KeyRequest{ID: "a", Attributes: attributes(12, 256)}, callers.ErrRequest, "expected at most 3000"},
			{d, callers.KeyRequest{ID: "a", Expires: "1999-01-01"}, callers.ErrRequest, "in the past"},
			{d, callers.KeyRequest{ID: "a", Why: strings.Repeat("w", 501)}, callers.ErrRequest, "the reason is 501 bytes"},
			{d, callers.Revocation{}, callers.ErrRequest, "specify either"},
			{d, callers.Revocation{Name: ann.Key.Name, ID: "ann"}, callers.ErrRequest, "specify either"},
			{d, callers.Revocation{Name: "ann"}, callers.ErrRequest, "16 hexadecimal digits"},
			{d, callers.Revocation{Name: "0123456789abcdef"}, callers.ErrNotFound, "no API key is named"},
			{d, callers.Revocation{ID: "an"}, callers.ErrNotFound, `the caller "an"`},
			{d, callers.Revocation{ID: ann.Secret}, callers.ErrRequest, "use its name, " + ann.Key.Name},
			{d, callers.Revocation{ID: ann.Secret + "x"}, callers.ErrNotFound, "no API key belongs"},
			{d, callers.Rotation{ID: "two"}, callers.ErrConflict, "has 2 active keys"},
			{d, callers.Rotation{ID: "gone"}, callers.ErrConflict, "has no active key"},
			{d, callers.Rotation{Name: gone.Key.Name}, callers.ErrConflict, "is revoked"},
			{d, callers.Rotation{ID: "ann", Grace: "91d"}, callers.ErrRequest, "from 0 to 90d"},
			{d, callers.Rotation{ID: "ann", Grace: "never"}, callers.ErrRequest, "from 0 to 90d"},
			{d, callers.Rotation{ID: "ann", Grace: "-1h"}, callers.ErrRequest, "from 0 to 90d"},
			{d, callers.Rotation{ID: "ann", Expires: "soon"}, callers.ErrRequest, `invalid expiry "soon"`},
			{d, callers.KeyFilter{After: "x"}, callers.ErrRequest, "after is"},
			{d, callers.KeyFilter{Most: 1001}, callers.ErrRequest, "most is 1001"},
		} {
			err := send(c.fixture, c.request)
			if !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), ann.Secret[:20]) {
				t.Errorf("%+v: %v, want %v with %q", c.request, err, c.is, c.want)
			}
		}
		if n.Ledger().View() != before {
			t.Error("the ledger has changed")
		}
	})
}

// The grace period never extends the old key's expiry, which the new key inherits.
func TestRotatedKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newKeyFixture(t, clustertest.Start(t, "a").Node("a"), withKeyFile(t, "kim"))
		ann := d.create(callers.KeyRequest{ID: "ann", Tier: "pro", Attributes: map[string]string{"a": "b"}, Expires: "90d"})
		brief, leaked := d.create(callers.KeyRequest{ID: "bob", Expires: "2s"}), d.create(callers.KeyRequest{ID: "eve"})
		newAnn, newKim := d.rotate(callers.Rotation{ID: "ann", Grace: "2s"}), d.rotate(callers.Rotation{ID: "kim", Grace: "2s"})
		newBob, newEve := d.rotate(callers.Rotation{Name: brief.Key.Name, Expires: "never"}), d.rotate(callers.Rotation{ID: "eve", Grace: "0"})
		if k := newAnn.Key; k.Tier != "pro" || k.Attributes["a"] != "b" || !k.Expires.Equal(*ann.Key.Expires) ||
			newAnn.Replaced.State != "rotated" {
			t.Errorf("the new key is %+v, and the old one %+v", k, newAnn.Replaced)
		}
		if _, err := d.RotateKey(t.Context(), "", callers.Rotation{Name: ann.Key.Name, Grace: "90d"}); !errors.Is(err,
			callers.ErrConflict) {
			t.Errorf("a second rotation: %v", err)
		}
		d.expect(leaked.Secret, "was revoked")
		old := map[string]string{"ann": ann.Secret, "kim": "key-of-kim", "bob": brief.Secret}
		for id, secret := range old {
			d.expect(secret, id)
		}
		newest := d.rotate(callers.Rotation{ID: "ann"}) // the key in its grace does not make the ID ambiguous
		time.Sleep(2 * time.Second)
		for _, secret := range old {
			d.expect(secret, "has expired and was replaced by a new key")
		}
		for _, made := range []callers.NewKey{newAnn, newest, newKim, newBob, newEve} {
			d.expect(made.Secret, made.Key.ID)
		}
	})
}

// Revocations and rotations survive garbage collection, even for keys in the key file.
func TestRevokedKeysStayRevoked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, "a").Node("a")
		d := newKeyFixture(t, n, withKeyFile(t, "ann", "anna", "kim"))
		ann := d.create(callers.KeyRequest{ID: "ann", Expires: "1h"})
		d.rotate(callers.Rotation{ID: "kim", Grace: "1s"})
		if first, again := d.revoke(callers.Revocation{ID: "ann"}), d.revoke(callers.Revocation{ID: "ann"}); len(first) != 2 ||
			len(again) != 0 {
			t.Errorf("revoked %+v, and then %+v", first, again)
		}
		time.Sleep(time.Second)
		n.Ledger().Collect(time.Now().AddDate(10, 0, 0))
		d.expect("key-of-anna", "anna")
		d.expect("key-of-ann", "was revoked")
		d.expect("key-of-kim", "has expired")
		path := filepath.Join(t.TempDir(), "keys.yaml")
		if err := os.WriteFile(path, []byte("- {sha256: "+identity.HashKey(ann.Secret)+", id: other}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		newKeyFixture(t, n, fmt.Sprintf("{keys: {file: %q}}", path)).expect(ann.Secret, "was revoked")
	})
}

func TestKeyPages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newKeyFixture(t, clustertest.Start(t, "a").Node("a"), withKeyFile(t, "a", "ann", "kim", "zoe"))
		var all []string
		for _, id := range []string{"a", "ann", "kim", "zoe"} {
			all = append(all, id+"\t"+identity.HashKey("key-of-" + id)[:16]+" true")
		}
		for _, id := range []string{"ann", "ann", "ann:a", "anna", "an", "tom"} {
			all = append(all, id+"\t"+d.create(callers.KeyRequest{ID: id}).Key.Name+" false")
		}
		d.revoke(callers.Revocation{ID: "tom"})
		d.revoke(callers.Revocation{Name: identity.HashKey("key-of-kim")[:16]})
		slices.Sort(all)
		for _, id := range []string{"", "ann", "nobody"} {
			want := slices.DeleteFunc(slices.Clone(all), func(line string) bool { return id != "" && !strings.HasPrefix(line, id+"\t") })
			for most := range 4 {
				got := []string{}
				for f, more := (callers.KeyFilter{ID: id, Most: most}), true; more; more = f.After != "" {
					page, err := d.Keys(f)
					if err != nil || most > 0 && len(page.Keys) > most {
						t.Fatalf("%+v: %+v, %v", f, page, err)
					}
					for _, k := range page.Keys {
						got = append(got, fmt.Sprint(k.ID, "\t", k.Name, " ", k.InFile))
					}
					f.After = page.Next
				}
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("id %q, pages of %d (-want +got):\n%s", id, most, diff)
				}
			}
		}
	})
}

// A later rotation on the other side neither revives a key nor extends a grace period.
func TestKeyChangesAcrossNetworkPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, identities := clustertest.Start(t, "a", "b", "c"), withKeyFile(t, "kim", "tom")
		a, b := newKeyFixture(t, c.Node("a"), identities), newKeyFixture(t, c.Node("b"), identities)
		ann, bob := a.create(callers.KeyRequest{ID: "ann"}), a.create(callers.KeyRequest{ID: "bob"})
		b.expect(ann.Secret, "ann")
		c.Cut("a")
		a.revoke(callers.Revocation{ID: "ann"})
		a.revoke(callers.Revocation{ID: "kim"})
		made := []callers.NewKey{a.rotate(callers.Rotation{ID: "bob", Grace: "5s"}), a.rotate(callers.Rotation{ID: "tom", Grace: "5s"})}
		for _, id := range []string{"ann", "kim", "bob", "tom"} {
			made = append(made, b.rotate(callers.Rotation{ID: id, Grace: "90d"}))
		}
		c.Heal()
		time.Sleep(time.Minute)
		for _, d := range []keyFixture{a, b} {
			d.expect(ann.Secret, "was revoked")
			d.expect("key-of-kim", "was revoked")
			d.expect(bob.Secret, "has expired")
			d.expect("key-of-tom", "has expired")
			for _, k := range made {
				d.expect(k.Secret, k.Key.ID)
			}
		}
	})
}

// Filters apply before paging.
func TestKeyFilters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newKeyFixture(t, clustertest.Start(t, "a").Node("a"), "{keys: {}}")
		for id, org := range map[string]string{"ann": "sales", "bob": "presales", "Zoë": "sales", "kim": ""} {
			d.create(callers.KeyRequest{ID: id, Org: org})
		}
		for f, want := range map[callers.KeyFilter]string{
			{Org: "sales"}: "Zoë ann", {Search: "zOË"}: "Zoë", {Search: "SAL"}: "Zoë ann bob",
		} {
			var got []string
			for f.Most = 1; got == nil || f.After != ""; {
				page, err := d.Keys(f)
				if err != nil || len(page.Keys) != 1 {
					t.Fatalf("%+v: %+v, %v", f, page, err)
				}
				got, f.After = append(got, page.Keys[0].ID), page.Next
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%+v selects %q, want %s", f, got, want)
			}
		}
	})
}
