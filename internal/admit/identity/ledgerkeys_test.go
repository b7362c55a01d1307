package identity_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

func keyOf(secret string, owner policy.Caller, expires time.Time) *apikey.Key {
	return &apikey.Key{Digest: sha256.Sum256([]byte(secret)), Owner: &owner, Created: noon, Expires: expires}
}

func merge(m *ledger.Map, entries []ledger.Entry) {
	for i := range entries {
		entries[i].Stamp = time.Now().UnixNano()
	}
	m.Merge(entries...)
}

func idOrReason(t *testing.T, f *identity.Finder, r *http.Request) string {
	t.Helper()
	c, err := f.Caller(r)
	if err == nil {
		return c.ID
	}
	if !errors.Is(err, identity.ErrCredentials) {
		t.Errorf("%v does not wrap ErrCredentials", err)
	}
	return strings.TrimPrefix(err.Error(), identity.ErrCredentials.Error()+": ")
}

// The ledger, the replicated store of runtime keys, works without a key file.
func TestLedgerKeyWithoutFile(t *testing.T) {
	var m ledger.Map
	f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{}}, Ledger: &m})
	for i, want := range []policy.Caller{
		{ID: "ann"},
		{ID: "bob", Org: "acme"},
		{ID: "J\u00f6rg: <b>", Tier: "pro", Attributes: map[string]string{"team": "search", "region": "eu"}},
	} {
		secret := fmt.Sprint("secret", i)
		merge(&m, apikey.Create(keyOf(secret, want, time.Time{})))
		got, err := f.Caller(bearer(secret))
		byID, _ := f.CallerByID(want.ID)
		if diff := cmp.Diff([]*policy.Caller{&want, &want}, []*policy.Caller{got, byID}); err != nil || diff != "" {
			t.Errorf("by key and by ID: %v (-want +got):\n%s", err, diff)
		}
	}
	if warnings := f.Warnings(); len(warnings) > 0 {
		t.Errorf("warnings: %q", warnings)
	}
}

// Rejections give the reason, and the key is still hidden from upstreams.
func TestKeyExpiryAndRevocation(t *testing.T) {
	var m ledger.Map
	entry := func(id, more string) string {
		return "- sha256: " + identity.HashKey("key-of-"+id) + "\n  id: " + id + "\n" + more
	}
	text := entry("filed", "") + entry("dated", "  expires: "+noon.UTC().Format(time.DateOnly)+"\n") +
		entry("far", "  expires: 9999-12-31\n") +
		entry("old", "  expires: 1970-01-01T00:00:00Z\n") + entry("withdrawn", "") + entry("renewed", "") + entry("both", "") +
		"- {sha256: " + identity.HashKey("key-of-timed") + ", id: timed, expires: " + noon.Add(time.Hour).Format(time.RFC3339) + "}\n"
	key := func(id string, inFile bool, expires time.Time) *apikey.Key {
		k := keyOf("key-of-"+id, policy.Caller{ID: id}, expires)
		k.InFile = inFile
		return k
	}
	var never time.Time
	for _, id := range []string{"lasting", "revoked", "rotated", "both"} {
		merge(&m, apikey.Create(key(id, false, never)))
	}
	merge(&m, apikey.Create(key("brief", false, noon.Add(time.Hour))))
	merge(&m, apikey.Revoke(key("revoked", false, never)))
	merge(&m, apikey.Revoke(key("both", false, never)))
	merge(&m, apikey.Revoke(key("withdrawn", true, never)))
	merge(&m, apikey.Retire(key("rotated", false, never), noon.Add(time.Hour)))
	merge(&m, apikey.Retire(key("renewed", true, never), noon.Add(time.Hour)))

	var now time.Time
	f := newFinder(t, identity.Config{
		Identities: policy.Identities{Keys: &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(text))}},
		Ledger:     &m, Now: func() time.Time { return now },
	})
	const expired, revoked, replaced = "the API key has expired", "the API key was revoked", "the API key has expired and was replaced by a new key"
	for id, c := range map[string]struct {
		ends   time.Time // zero for never
		reason string
	}{
		"filed": {}, "far": {}, "lasting": {},
		"old": {noon, expired}, "timed": {noon.Add(time.Hour), expired}, "brief": {noon.Add(time.Hour), expired},
		"dated":   {noon.Truncate(24 * time.Hour).Add(24*time.Hour - time.Second), expired},
		"revoked": {noon, revoked}, "withdrawn": {noon, revoked}, "both": {noon, revoked},
		"rotated": {noon.Add(time.Hour), replaced}, "renewed": {noon.Add(time.Hour), replaced},
	} {
		secret := "key-of-" + id
		for _, now = range []time.Time{noon, c.ends.Add(-1), c.ends, noon.AddDate(50, 0, 0)} {
			if now.Before(noon) {
				continue
			}
			want := id
			if !c.ends.IsZero() && !now.Before(c.ends) {
				want = c.reason
			}
			inQuery := request("X-Api-Key", "placeholder")
			inQuery.URL = &url.URL{RawQuery: "key=" + secret}
			if got, other := idOrReason(t, f, bearer(secret)), idOrReason(t, f, inQuery); got != want || other != want {
				t.Errorf("%s at %s: %q, and %q in the query, want %q", id, now, got, other, want)
			}
			if _, ok := f.CallerByID(id); ok != (want == id) {
				t.Errorf("%s at %s: CallerByID finds a caller: %t", id, now, ok)
			}
			r := request("X-Api-Key", secret, "Cookie", "a=b; key="+secret)
			r.URL = &url.URL{RawQuery: "key=" + secret + "&a=b"}
			f.ConcealQuery(r)
			f.Conceal(r, r.Header)
			if sent := fmt.Sprint(r.URL, r.Header); strings.Contains(sent, secret) {
				t.Errorf("%s at %s: the upstream gets %s", id, now, sent)
			}
		}
	}
}

func TestBadExpiry(t *testing.T) {
	for _, end := range []string{"90d", "2030-02-30", "2030-01-31 18:00", "[]", ""} {
		path := writeTempFile(t, "keys.yaml", []byte("- sha256: "+identity.HashKey("secret")+"\n  id: kim\n  expires: "+end+"\n"))
		if _, err := identity.New(identity.Config{
			Identities: policy.Identities{Keys: &policy.Keys{File: path}},
		}); !strings.Contains(fmt.Sprint(err), "keys.yaml:3:3: expires must be a date or timestamp") {
			t.Errorf("expires: %s: %v", end, err)
		}
	}
}

// Namesake marks a proxy's caller whose ID a ledger key also has, even an expired one.
func TestNamesakeOfLedgerKey(t *testing.T) {
	var m ledger.Map
	merge(&m, apikey.Create(keyOf("a", policy.Caller{ID: "anna"}, time.Time{})))
	merge(&m, apikey.Create(keyOf("b", policy.Caller{ID: "bob"}, noon)))
	merge(&m, apikey.Create(keyOf("c", policy.Caller{ID: "kim"}, noon.Add(1))))
	merge(&m, apikey.Create(keyOf("d", policy.Caller{ID: "tom"}, time.Time{})))
	merge(&m, apikey.Revoke(keyOf("d", policy.Caller{ID: "tom"}, time.Time{})))
	for _, shared := range []bool{false, true} {
		ids := policy.Identities{Keys: &policy.Keys{}, Header: &policy.TrustedHeader{ID: "X-User"}, SharedIDs: shared}
		f := newFinder(t, identity.Config{
			Identities: ids, Ledger: &m, TrustedProxies: trustedNetworks(), Now: func() time.Time { return noon },
		})
		for id, hasKey := range map[string]bool{"anna": true, "ann": false, "bob": true, "kim": true, "tom": true} {
			r := request("X-User", id)
			r.RemoteAddr = "10.0.0.1:1"
			if c, err := f.Caller(r); err != nil || c.Namesake != (hasKey && !shared) {
				t.Errorf("%s, with shared IDs %t: %+v, %v", id, shared, c, err)
			}
		}
	}
}

func BenchmarkLedgerKeys(b *testing.B) {
	const n = 100_000
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	var m ledger.Map
	before := heap()
	secret := func(i int) string { return fmt.Sprintf("%064d", i) }
	for i := range n {
		merge(&m, apikey.Create(keyOf(secret(i), policy.Caller{ID: fmt.Sprint("user", i), Tier: "pro"}, time.Now().Add(time.Hour))))
	}
	perKey := (heap() - before) / n
	f := newFinder(b, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{}}, Ledger: &m})
	requests := make([]*http.Request, 1000)
	for i := range requests {
		requests[i] = bearer(secret(i))
	}
	b.Run("by-key", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			if _, err := f.Caller(requests[i%len(requests)]); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(perKey, "heap-B/key")
	})
	b.Run("by-id", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, ok := f.CallerByID("user54321"); !ok {
				b.Fatal("not found")
			}
		}
	})
}
