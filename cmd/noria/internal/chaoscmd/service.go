package chaoscmd

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/chaos"
)

// servicePlan is the built-in plan for a service, unless the user names another. A plan describes a
// run's cluster, load and faults.
const servicePlan = "churn"

// serviceFlags describe the user's own service, which replaces the nodes of noria serve.
type serviceFlags struct {
	chaos.ServiceConfig
	limit string
}

func (f *serviceFlags) addTo(s cli.Section) {
	s.Add("exec", "exec", "test your own service: the shell `COMMAND` that runs one replica on {port}",
		cli.Of(&f.Command, "command", "", cli.Text))
	s.Add("url", "url", "with --exec, the `URL` to request, such as http://127.0.0.1:{port}/orders", cli.Of(&f.URL, "url", "", cli.Text))
	s.Add("limit", "limit", "with --exec, the `LIMIT` that the service applies to each caller, such as 10/m",
		cli.Of(&f.limit, "limit", "", checkLimit))
	s.Add("header", "header", "with --exec, a request `HEADER` such as 'X-User: {key}'; repeatable", (*headers)(&f.Headers))
	s.Add("data", "data", "with --exec, the `BODY` to POST instead of a GET", cli.Of(&f.Body, "text", "", cli.Text))
	s.Add("admitted-status", "admitted_status",
		"with --exec, a 4xx `STATUS` that counts as an admission, such as 401 for a limit on failed logins",
		cli.Of(&f.AdmittedStatus, "number", "", cli.IntRange(400, 499)))
	s.Add("ready-url", "ready_url",
		"with --exec, a `URL` that responds with 200 once a replica is ready (default: --url does not respond with 503)",
		cli.Of(&f.ReadyURL, "url", "", cli.Text))
}

func checkLimit(text string) (string, error) {
	_, err := bucket.ParseLimit(text)
	return text, err
}

// headers is a repeatable flag whose values may contain commas.
type headers []string

func (h *headers) String() string { return strings.Join(*h, "; ") }

func (h *headers) Type() string { return "header" }

func (h *headers) Set(text string) error {
	*h = append(*h, text)
	return nil
}

func (f *serviceFlags) isSet() bool { return f.Command != "" }

func (f *serviceFlags) check() error {
	switch {
	case !f.isSet() && f.URL+f.limit+f.Body+f.ReadyURL+strings.Join(f.Headers, "") != "":
		return cli.Usagef("--url, --limit, --header, --data and --ready-url require --exec, the command that starts your service")
	case !f.isSet() && f.AdmittedStatus != 0:
		return cli.Usagef("--admitted-status requires --exec, the command that starts your service")
	case f.isSet() && (f.URL == "" || f.limit == ""):
		return cli.Usagef("--exec requires --url and --limit, as in --url 'http://127.0.0.1:{port}/orders' --limit 10/m")
	}
	return nil
}

// adapt applies the service's limit to plan and rejects steps that need Noria's API. Unless keepKeys
// is set, it sizes the key space so that callers average three times the limit.
func (f *serviceFlags) adapt(plan *chaos.Plan, keepKeys bool) error {
	if plan.State || plan.Proxy || plan.Gateways > 0 {
		return cli.Usagef("--exec supports no plan with state, proxy or gateways; use --plan %s, --random or your own plan", servicePlan)
	}
	// A response does not show the service's outage rule or durability. Under allow, degraded
	// admissions are reported, but not counted.
	plan.Limits = []chaos.Limit{{Limit: f.limit, OnLost: "allow", Durability: "async"}}
	if i := slices.IndexFunc(plan.Steps, isHangUp); i >= 0 {
		return cli.Usagef("steps[%d]: --exec cannot send multi-limit checks; remove the hang-up step", i)
	}
	if i := slices.IndexFunc(plan.Steps, func(s chaos.Step) bool { return s.HolderOf != "" }); i >= 0 {
		return cli.Usagef("steps[%d]: --exec cannot look up a key's holder; replace holder-of by node", i)
	}
	limit := bucket.MustParseLimit(f.limit)
	allowed, sent := float64(limit.Burst), float64(plan.Rate)*plan.Duration.Seconds()
	if limit.Per > 0 {
		allowed += float64(limit.Tokens) * plan.Duration.Seconds() / limit.Per.Seconds()
	}
	if sent < 2*allowed {
		return cli.Usagef("%d requests per second cannot exhaust %s in %v; pass --rate %.0f or more, or give the service a lower limit for the test",
			plan.Rate, f.limit, plan.Duration, 2*allowed/plan.Duration.Seconds()+1)
	}
	switch {
	case keepKeys && plan.Keys > chaos.MaxServiceKeys:
		return cli.Usagef("--keys is %d, expected at most %d with --exec", plan.Keys, chaos.MaxServiceKeys)
	case keepKeys:
	case runtime.GOOS != "linux" && !strings.Contains(f.URL+f.Body+strings.Join(f.Headers, ""), "{key}"):
		plan.Keys = 1 // all requests have one source address
	default:
		plan.Keys = int(min(max(1, sent/(3*max(allowed, 1))), chaos.MaxServiceKeys/4))
	}
	f.OneBucket = plan.Keys == 1
	return nil
}

func isHangUp(s chaos.Step) bool { return s.Do == chaos.HangUp }

// explain adds notes to v about the likely causes of a service's failure. It returns an error if
// the run proved nothing.
func (f *serviceFlags) explain(v *chaos.Verdict) error {
	if v.Kept && !v.Stopped && v.Requests.Denied == 0 {
		return errors.New("no request was rejected, so the limit was not tested; raise --rate or lower --keys")
	}
	for _, half := range v.Halves {
		switch {
		case half.Kept:
		case half.Name == chaos.TooMuch && len(v.Undone) > 0 && !isExceededWithoutFaults(v): // a failed leave loses tokens
		case half.Name == chaos.TooMuch:
			v.Notes = append(v.Notes,
				fmt.Sprintf("check that the replicas join one cluster, with the same label and secret, and that %s is the limit of this URL",
					f.limit))
		default:
			v.Notes = append(v.Notes,
				"check that no stricter limit applies, and that the service can tell callers apart by {key} or by address; "+
					"a form in --data needs its Content-Type in --header; "+
					"for a limit that all callers share, pass --keys 1; if replicas get requests too early, pass --ready-url")
		}
	}
	return nil
}

func isExceededWithoutFaults(v *chaos.Verdict) bool {
	const steady = 1 // the guarantee's number in the manual
	return slices.ContainsFunc(v.Promises, func(p chaos.Promise) bool { return p.Number == steady && !p.Kept })
}
