package descriptors

import (
	"crypto/sha256"
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// Key returns the bucket key for entries that match r.
func (r *Rule) Key(entries []Entry) string {
	b := beginKey(r.domain)
	for i, e := range entries {
		if i < len(r.path) && r.path[i].shared {
			b = appendPart(appendPart(b, ':', e.Key), '*', r.path[i].value)
			continue
		}
		b = appendPart(appendPart(b, ':', e.Key), ':', e.Value)
	}
	return keyOrHash(b)
}

// Key returns the bucket key for a limit sent with the request. Each unit has its own bucket.
func (d *Domain) Key(entries []Entry, l Limit) string {
	b := beginKey(d.Name)
	b = appendPart(b, '/', l.Unit.String())
	for _, e := range entries {
		b = appendPart(appendPart(b, ':', e.Key), ':', e.Value)
	}
	return keyOrHash(b)
}

func beginKey(domain string) []byte {
	return appendPart(append(make([]byte, 0, 128), "rls"...), ':', domain)
}

// appendPart length-prefixes s, so distinct part lists never collide.
func appendPart(b []byte, mark byte, s string) []byte {
	b = strconv.AppendInt(b, int64(len(s)), 10)
	b = append(b, mark)
	return append(b, s...)
}

func keyOrHash(b []byte) string {
	if len(b) <= bucket.MaxKey {
		return string(b)
	}
	sum := sha256.Sum256(b)
	return "rls#" + base64.RawURLEncoding.EncodeToString(sum[:])
}

// maxMetric is the maximum metric label length in bytes.
const maxMetric = 200

// Metric returns r's metric label, built as in Envoy's ratelimit service. It includes entry values
// under detailed_metric or value_to_metric.
func (r *Rule) Metric(entries []Entry) string {
	if !r.varies {
		return r.metric
	}
	return r.buildMetric(entries)
}

// Label returns the name of r, or its label in metrics without values of entries.
func (r *Rule) Label() string {
	if r.Name != "" {
		return r.Name
	}
	return r.metric
}

func (r *Rule) buildMetric(entries []Entry) string {
	var b strings.Builder
	b.WriteString(r.domain)
	for i := range r.path {
		s := &r.path[i]
		b.WriteByte('.')
		b.WriteString(s.key)
		value := s.value
		if s.inMetric && !s.shared && i < len(entries) {
			value = entries[i].Value
		}
		if value != "" {
			b.WriteByte('_')
			b.WriteString(value)
		}
	}
	name := b.String()
	if len(name) > maxMetric {
		return strings.ToValidUTF8(name[:maxMetric], "")
	}
	return name
}

// DomainOf returns the domain as a substring of a bucket key, or "" for a hashed key.
func DomainOf(key string) string {
	rest, ok := strings.CutPrefix(key, "rls")
	if !ok {
		return ""
	}
	length, rest, ok := strings.Cut(rest, ":")
	n, err := strconv.Atoi(length)
	if !ok || err != nil || n < 0 || n > len(rest) {
		return ""
	}
	return rest[:n]
}
