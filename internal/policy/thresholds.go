package policy

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A Webhook receives budget threshold notifications. Exactly one of SecretEnv and SecretFile is set:
//
//	webhook: {url: https://billing.example.com/noria, secret: {env: WEBHOOK_SECRET}}
//
// Policy.Hash covers the secret's source, not its value. Parse tolerates a missing source, because
// only gateways need it.
type Webhook struct {
	URL        *url.URL // the path and query may contain a secret
	SecretEnv  string   // name of an environment variable
	SecretFile string   // resolved against the policy's directory

	value func() string // a function, so printing cannot leak the secret
}

// SecretValue returns SecretEnv's value at parse time, or "".
func (w *Webhook) SecretValue() string {
	if w.value == nil {
		return ""
	}
	return w.value()
}

func (a *builder) webhookField() field {
	return field{
		name: "webhook", usage: "webhook for budget threshold notifications", optional: true,
		section: func() ([]field, func(position)) {
			w := &Webhook{}
			table := []field{
				scalarField("url", "URL that receives a POST whenever a key reaches a threshold",
					valueSpec{kind: "url"}, &w.URL, "", parseWebhookURL),
				{name: "secret", usage: "source of the webhook signing secret", section: func() ([]field, func(position)) {
					return []field{
						scalarField("env", "environment variable containing the secret",
							valueSpec{kind: "name"}, &w.SecretEnv, "", parseVariable),
						a.resolvedPathField("file", "file containing the secret, instead of env; read for each request", &w.SecretFile),
					}, func(position) {}
				}},
			}
			return table, func(at position) { a.useWebhook(w, at) }
		},
	}
}

func (a *builder) useWebhook(w *Webhook, at position) {
	a.policy.Webhook = w
	if text := a.secret(w.SecretEnv); text != "" {
		w.value = func() string { return text }
	}
	if w.URL == nil {
		a.addErrorf(at, "webhook requires url")
	}
	if (w.SecretEnv == "") == (w.SecretFile == "") {
		a.addErrorf(at, "webhook requires either secret: {env: NAME} or secret: {file: PATH}")
	}
}

func parseWebhookURL(s string) (*url.URL, error) {
	u, err := strict.URL(s)
	if err != nil {
		return nil, err
	}
	return u, checkBareURL(u)
}

func (l *Limit) thresholdsField() field {
	f := listField("thresholds", "quota usage percentages, such as 80%, each reported once per key and period",
		valueSpec{kind: "percent"}, &l.Thresholds, "", parsePercent)
	read := f.setList
	f.setList = func(vs []value) []error {
		errs := read(vs)
		slices.Sort(l.Thresholds)
		l.Thresholds = slices.Compact(l.Thresholds)
		return errs
	}
	return omitFromHashIf(f, "[]")
}

func parsePercent(s string) (int, error) {
	number, isPercent := strings.CutSuffix(s, "%")
	n, err := strconv.Atoi(strings.TrimSpace(number))
	if !isPercent || err != nil || n < 1 || n > 100 {
		return 0, errors.New("expected a whole percentage from 1% to 100%, such as 80%")
	}
	return n, nil
}

// checkThresholds returns an error if l has thresholds that no key can reach.
func (l *Limit) checkThresholds() error {
	isQuota := func(b bucket.Limit) bool {
		return b.Tokens == 0 && b.Burst > 0 && b.Window != bucket.Concurrency && b.Window != bucket.Sliding
	}
	if len(l.Thresholds) == 0 || slices.ContainsFunc(append(slices.Collect(maps.Values(l.tiers)), l.single), isQuota) {
		return nil
	}
	if slices.ContainsFunc(l.amounts(), func(b bucket.Limit) bool { return b.Window == bucket.Sliding }) {
		return errors.New("has thresholds, which are reported once per period, but a sliding window has no periods; use a quota or a fixed window, or remove thresholds")
	}
	return errors.New("has thresholds, which require a quota or a window, such as quota 100 per month")
}

// lintThresholds warns about thresholds or a webhook without effect.
func (p *Policy) lintThresholds() []string {
	i := slices.IndexFunc(p.Limits, func(l *Limit) bool { return len(l.Thresholds) > 0 })
	switch {
	case i < 0 && p.Webhook != nil:
		return []string{"no limit has thresholds, so the webhook is never called; add some, such as thresholds: [80%, 100%]"}
	case i >= 0 && !slices.ContainsFunc(p.Routes, func(r *Route) bool { return len(r.Upstreams) > 0 }):
		return []string{
			fmt.Sprintf("limit %s has thresholds, which only the gateway reports, but no route has upstreams", p.Limits[i].Name),
		}
	}
	return nil
}
