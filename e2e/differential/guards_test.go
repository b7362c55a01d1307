package differential

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Limits of these names are special.
const (
	shadowLimit = "trial"
	closedLimit = "closed"
)

// A bucket is a limit, with the part of its key that depends on the reading.
type bucket struct{ limit, key string }

func (b bucket) needsKey() bool {
	return slices.Contains([]string{"members", "staff", "admins", "deletes", "drafts", "new", "outside"}, b.limit)
}

var adminPath = regexp.MustCompile(`(?i)^/api/admin`)

// bucketOf has the conditions and keys of the limits in package bypass.
func (r reading) bucketOf(limit string) (b bucket, applies bool) {
	b.limit = limit
	switch path := "/" + strings.Join(r.segments, "/"); limit {
	case "deletes":
		return b, r.method == "DELETE"
	case "drafts":
		return b, strings.Contains(strings.ToLower(path), "drafts")
	case "new":
		return b, path == "/shop/orders/new" || len(r.segments) > 1 && strings.Split(r.segments[1], ";")[0] == "me"
	case "outside":
		return b, !strings.HasPrefix(path, "/docs/")
	case "admins":
		return b, adminPath.MatchString(path)
	case "per-route":
		b.key = r.Name
	case "user":
		b.key = slices.Concat(r.segments, []string{"", ""})[1]
	case "item":
		b.key = slices.Concat(r.segments, []string{"", "", "", ""})[3]
	}
	return b, true
}

var conditionPaths = regexp.MustCompile(`(?i)^/shop/orders/new(\.\w+)?$|^/[^/]+/me(\.\w+$|/|$)`)

// asConditionsExpect returns r without what lenient servers ignore, and in the spelling of the limit "new".
func (r reading) asConditionsExpect() reading {
	all := lenientSegments((&url.URL{Path: "/" + strings.Join(r.segments, "/")}).EscapedPath())
	path := conditionPaths.ReplaceAllStringFunc("/"+strings.Join(all[len(all)-1], "/"), func(s string) string {
		return strings.TrimSuffix(strings.ToLower(s), ".json")
	})
	r.segments = split(path)
	return r
}

// buckets returns each bucket of the readings once. On one route and for one method, only the first
// reading to which a limit applies has a bucket.
func (m model) buckets(readings ...reading) (all []bucket) {
	seen := map[string]bool{}
	for _, r := range readings {
		if m.isPreflight() && r.method == m.method {
			r.method = m.announced()
		}
		for _, limit := range r.Limits {
			id := fmt.Sprint(r.Name, " ", r.method, " ", limit)
			b, applies := r.bucketOf(limit)
			if !applies && !m.isReleased && !r.isStrict() {
				b, applies = r.asConditionsExpect().bucketOf(limit)
			}
			if applies && !seen[id] {
				all, seen[id] = append(all, b), true
			}
		}
	}
	slices.SortFunc(all, func(a, b bucket) int { return cmp.Or(cmp.Compare(a.limit, b.limit), cmp.Compare(a.key, b.key)) })
	return slices.Compact(all)
}

func (m model) limitsBody(readings []reading) bool {
	return m.entry == gateway && slices.ContainsFunc(readings, func(r reading) bool { return r.MaxBody > 0 })
}

// decide returns the status and charges of a request that must satisfy the guards of the readings.
func (m model) decide(readings ...reading) (status int, charged []string) {
	buckets, key := m.buckets(readings...), m.header.Get("X-Api-Key")
	for _, b := range buckets {
		charged = append(charged, b.limit)
	}
	switch {
	case m.hasBody && m.limitsBody(readings):
		return http.StatusRequestEntityTooLarge, nil
	case !m.isPreflight() && (m.hasForeignCredentials() && (m.isReleased || usesIdentity(readings)) || key == "" && slices.ContainsFunc(buckets, bucket.needsKey)):
		return http.StatusUnauthorized, nil
	case slices.Contains(charged, closedLimit):
		return map[entryPoint]int{gateway: http.StatusForbidden, auth: http.StatusTooManyRequests}[m.entry], nil
	case m.isPreflight():
		return http.StatusOK, nil
	}
	return http.StatusOK, charged
}

func (m model) hasForeignCredentials() bool {
	return m.header.Get("X-Api-Key") == "wrong" || m.header.Get("Authorization") != ""
}

func usesIdentity(readings []reading) bool {
	return slices.ContainsFunc(readings, func(r reading) bool {
		return len(r.IdentityHeaders) > 0 || slices.ContainsFunc(r.Limits, func(name string) bool { return bucket{limit: name}.needsKey() })
	})
}

// mayGainBuckets reports whether the request may meet other buckets than in the release. Its
// response need not show that, because a denial names only one limit, and no response names a key.
func (m model) mayGainBuckets() bool {
	old := m.asReleased()
	return !slices.Equal(old.buckets(old.routing().all()...), m.buckets(m.routing().all()...))
}
