package policy

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// placeholder matches the variable syntax of shells, templates and other gateways.
var placeholder = regexp.MustCompile(strings.Join([]string{
	`\$[{(]\w`,                        // ${KEY}, $(KEY)
	`(^| )\$[A-Za-z_]\w*($|[ /.])`,    // $key
	`[/=:]\$[A-Z_][A-Z0-9_]+($|\W)`,   // /$KEY, but not /$metadata
	`\$env[:.]`,                       // $env:KEY
	`\{\{.*\}\}`,                      // {{ .Values.key }}
	`\{(\$|env[.:])\w`,                // {$KEY}, {env.KEY}
	`(^| )%[A-Z_][A-Z0-9_]{2,}%($| )`, // %KEY%
	`os\.environ/`,                    // os.environ/KEY
}, "|"))

// checkPlaceholders rejects variable references in free-text fields, which are not expanded. It
// omits the values, which may be secrets. A value that comes from a variable is taken as it is.
func (a *builder) checkPlaceholders() {
	p, last := a.policy, ""
	check := func(section []string, field string, values ...string) {
		if len(a.errs) >= maxReported || !slices.ContainsFunc(values, placeholder.MatchString) {
			return
		}
		path := append(slices.Clone(section), field)
		if a.env[variableName(path)] != "" || pathName(path) == last {
			return
		}
		last = pathName(path)
		want := "the whole value in " + strict.Cut(variableName(path))
		if isSecret(path) {
			key := "upstream_key"
			if path[2] == "upstreams" {
				key = "key"
			}
			want = key + ": {env: NAME} for a key, or " + want
		}
		if field == "when" {
			want += `, or write a literal $ or { as \x24 or \x7b`
		}
		a.addErrorf(a.positionOf(path...), "%s appears to reference an environment variable, but would be used literally; set %s", pathName(path), want)
	}
	checkHeaders := func(section []string, headers map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(headers)) {
			check(append(section, "headers"), name, headers[name])
		}
	}
	check([]string{"identities"}, "anonymous_tier", p.Identities.AnonymousTier)
	if j := p.Identities.JWT; j != nil {
		at := []string{"identities", "jwt"}
		check(at, "jwks_url", strings.NewReplacer("%7B", "{", "%7D", "}").Replace(j.JWKSURL))
		check(at, "issuer", j.Issuer)
		check(at, "audience", j.Audience...)
		check(at, "id_claim", j.IDClaim)
		check(at, "tier_claim", j.TierClaim)
		check(at, "org_claim", j.OrgClaim)
	}
	for _, l := range p.Limits {
		check([]string{"limits", l.Name}, "when", l.when.String())
	}
	for _, r := range p.Routes {
		at := []string{"routes", r.Name}
		check(at, "hosts", r.Hosts...)
		check(at, "path", r.Path)
		check(at, "cors", r.CORS...)
		for i, u := range r.Upstreams {
			check(at, "upstreams", u.Hostname(), u.Path)
			if m := r.mappings[u]; m != nil {
				checkHeaders(append(at, "upstreams", strconv.Itoa(i)), m.Headers)
			}
		}
		check(at, "upstream_host", r.UpstreamHost)
		check(at, "upstream_path", r.UpstreamPath)
		check(append(at, "upstream_tls"), "name", r.UpstreamTLS.Name)
		check(append(at, "health"), "path", r.Health.Path)
		checkHeaders(at, r.Headers)
	}
}
