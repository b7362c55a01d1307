package commands

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// variants returns s's valid value and malformed versions, by name.
func (s secret) variants() map[string]string {
	with := func(text string) string { return strings.ReplaceAll(s.good, s.mark, text) }
	wide := func(text string) string {
		b := []byte{0xff, 0xfe}
		for _, u := range utf16.Encode([]rune(text)) {
			b = append(b, byte(u), byte(u>>8))
		}
		return string(b)
	}
	all := map[string]string{
		validVariant:            s.good,
		"a line end":            with(s.mark + "\n"),
		"a line end of Windows": with(s.mark + "\r\n"),
		"a bad %":               with(s.mark + "%zz"),
		"a quote":               with(`"` + s.mark),
		"quotes":                with(`"` + s.mark + `"`),
		"quotes and an escape":  with(`"` + s.mark + `\u0001"`),
		"a list":                with("[" + s.mark + "]"),
		"a mapping":             with("{" + s.mark + ": 1}"),
		"twice":                 s.good + s.good,
		"two":                   with(s.mark + " " + s.mark),
		"two with a comma":      with(s.mark + "," + s.mark),
		"a control character":   with(s.mark + "\x01"),
		"no UTF-8":              with(s.mark + "\xf6"),
		"long":                  with(s.mark + strings.Repeat("x", 1200)),
		"a byte order mark":     "\ufeff" + s.good,
	}
	if s.inFile {
		all["UTF-16"], all["UTF-16 and no end"] = wide(s.good), wide(with(`"`+s.mark))
		all["nothing else"] = s.mark
	}
	if !strings.Contains(s.good, "://") { // nobody makes these mistakes with a URL
		all["in the place of a name"] = s.mark + ": " + s.good
		all["no blank after a colon"] = "Authorization:" + s.good
		all["behind the end"] = s.good + "\n" + s.mark + "\n"
	}
	return all
}

const validVariant = "as it should be"

func TestMisplacedSecretsAreRedacted(t *testing.T) {
	testtier.Long(t)
	w := newSecretFixture(t)
	for _, s := range slices.Concat(w.secrets(), w.envoySecrets()) {
		t.Run(s.name, func(t *testing.T) {
			w.t = t
			variants := s.variants()
			for _, variant := range slices.Sorted(maps.Keys(variants)) {
				for _, r := range s.runs(variants[variant]) {
					out := r.run(t)
					if variant == validVariant && !s.rejected && (r.args[0] == "serve" || r.args[0] == ratelimit) &&
						!strings.Contains(out, server.ErrPortInUse.Error()) {
						t.Errorf("%.60q: %q, want a node that opens all but a port that is taken", r.args, out)
					}
					s.mustHide(t, variant, r, out)
				}
			}
			if !s.inFile {
				return
			}
			w.bare = true
			defer func() { w.bare = false }()
			for _, text := range []string{s.good, s.mark + "0123456789"} {
				for _, r := range append(s.runs(text), w.misplaced(s, text)...) {
					s.mustHide(t, "in the place of its file", r, r.run(t))
				}
			}
		})
	}
}

// A key is redacted even if a typo turns it into a name, URL, section or argument.
func TestMistypedKeys(t *testing.T) {
	testtier.Slow(t)
	w := newSecretFixture(t)
	route := "routes: {r: {upstreams: 'http://127.0.0.1:1'}}\n"
	for _, s := range []secret{{name: "of a provider", mark: "sk-live-kimsownsecret"}, {name: "drawn", mark: "8fK2mQ7xW4Tz9bR3"}} {
		var runs []secretRun
		for _, text := range []string{
			"KEY\n", "api_key: KEY\n", "KEY: {a: b}\n", "gateway: {KEY: kim}\n", "gateway: {upstream: KEY}\n",
			"gateway: {upstream: '127.0.0.1:9/v1?key=KEY'}\n",
			"identities: KEY\n", "identities: {KEY: kim}\n", "identities: {keys: {KEY: kim}}\n",
			"identities: {keys: [KEY]}\n", "identities: {keys: {header: '?key=KEY'}}\n",
			"identities: {jwt: {jwks_url: KEY}}\n", "identities: {jwt: {KEY: 1}}\n", "identities: {jwt: {algorithms: KEY}}\n",
			"limits: {l: {KEY: 1}}\n", "limits: {l: {limit: KEY}}\n", "limits: KEY\n", "limits: {'KEY!': {limit: 1/s}}\n",
			"routes: {r: {KEY: 1}}\n", "routes: {r: KEY}\n", "routes: {r: {headers: {KEY: }}}\n",
			"routes: {r: {limits: KEY}}\n", "routes: {KEY: }\n",
			"routes: {r: {upstreams: ['127.0.0.1:9/v1?key=KEY']}}\n", "routes: {r: {upstreams: 'http://h/#KEY'}}\n",
			"routes: {r: {upstreams: 'http://h/%zzKEY'}}\n",
			"routes: {r: {upstreams: KEY}}\n", "routes: {r: {upstreams: 'KEY@h'}}\n",
			"routes: {r: {upstreams: '//h?KEY'}}\n", "routes: {r: {upstreams: 'http:/h/KEY'}}\n",
		} {
			if !strings.HasPrefix(text, "routes") {
				text += route
			}
			path := w.file(strings.ReplaceAll(text, "KEY", s.mark))
			runs = append(runs, secretRun{args: []string{"config", "check", path}})
		}
		for _, line := range []string{
			"keys install KEY", "keys list KEY", "keys rotate KEY", "keys generate KEY", "keys use KEY",
			"keys use a KEY", "serve --upstream KEY", "config hash-key KEY",
		} {
			runs = append(runs, secretRun{args: strings.Fields(strings.ReplaceAll(line, "KEY", s.mark))})
		}
		for _, r := range runs {
			out := r.run(t)
			if out == "" || strings.Contains(out, "is valid") {
				t.Errorf("%q prints %q, want an error", r.args, out)
			}
			s.mustHide(t, s.name, r, out)
		}
	}
}

func TestHashKeyOutputStartsKeyFile(t *testing.T) {
	w := newSecretFixture(t)
	entries := ""
	for _, key := range []string{canary + "-one", canary + "-two"} {
		_, out, _ := hashKey(key, nil, "--id", key[len(canary)+1:])
		entries += out
	}
	path := w.file("identities: {keys: {file: " + w.file(entries) + "}, anonymous: deny}\nroutes: {r: {upstreams: 'http://127.0.0.1:1'}}\n")
	var out bytes.Buffer
	p := &cli.Process{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, Env: cli.Environ(nil), Program: "noria"}
	if status := p.Run(newRoot(p), []string{"config", "check", path}); status != cli.StatusOK {
		t.Errorf("config check exits with %d: %s", status, &out)
	}
}

// misplaced returns commands that pass text in place of s's file path, or nil if s is not a serve setting.
func (w *secretFixture) misplaced(s secret, text string) []secretRun {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, new(settings.Settings))
	f := flags.Lookup(strings.TrimPrefix(s.name, "--"))
	if f == nil {
		return nil
	}
	section, name, _ := strings.Cut(cli.Annotation(f, cli.InFile), ".")
	return append(w.config(fmt.Sprintf("%s: {%s: %q}\n", section, name, text)),
		w.serve([]string{cli.Annotation(f, cli.InEnv) + "=" + text}))
}

func (r secretRun) run(t *testing.T) string {
	t.Helper()
	for _, e := range r.env {
		if name, value, _ := strings.Cut(e, "="); strings.HasPrefix(name, "OTEL_") { // the SDK reads these from the process
			t.Setenv(name, value)
			defer os.Unsetenv(name)
		}
	}
	var out bytes.Buffer
	p := &cli.Process{Stdin: strings.NewReader(r.stdin), Stdout: &out, Stderr: &out, Env: cli.Environ(r.env), Program: "noria"}
	p.Run(newRoot(p), r.args)
	return out.String()
}

// mustHide fails if r's output contains s.
func (s secret) mustHide(t *testing.T, variant string, r secretRun, out string) {
	t.Helper()
	if form := s.shownIn(out); form != "" {
		t.Errorf("%s: %.90q %.90q shows it %s:\n%.600s", variant, r.env, r.args, form, out)
	}
}

// A long, missing path is shown unless it may be a secret.
func TestLongPaths(t *testing.T) {
	s := newSecureDir(t, "gateway-1-of-the-fleet")
	file := filepath.Join(s.dir, "elsewhere.yaml")
	for _, keys := range []string{"gateway-1-of-the-fleet.gone.gossip", "run/secrets/gossip-keys-of-the-fleet", "gossipkeysofthefleet"} {
		if err := os.WriteFile(file, []byte("gossip: {keyring: "+keys+"}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		want := filepath.Join(s.dir, keys) + ": no such file"
		if keys == "gossipkeysofthefleet" { // this may be a secret
			want = "gossip.keyring in the configuration file, names no file, and is not shown"
		}
		for _, args := range [][]string{{"serve", "--config", file}, {"config", "check", file}} {
			if status, _, errs := runCLI(t, nil, args...); status != cli.StatusUsage || !strings.Contains(errs, want) {
				t.Errorf("%s exits with %d, %s, want %s", args[0], status, errs, want)
			}
		}
	}
}

func TestHelpShowsNoVariables(t *testing.T) {
	testtier.Slow(t)
	s := secret{mark: canary}
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		r := secretRun{args: append(strings.Fields(c.CommandPath())[1:], "--help")}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if name := cli.Annotation(f, cli.InEnv); name != "" {
				r.env = append(r.env, name+"="+canary)
			}
		})
		s.mustHide(t, "--help", r, r.run(t))
	}
}

// shownIn returns the encoding in which text leaks s's mark or part of it, or "".
func (s secret) shownIn(text string) string {
	for _, zero := range []string{"\x00", `\x00`, `\u0000`} { // UTF-16 has zero bytes between letters
		text = strings.ReplaceAll(text, zero, "")
	}
	text = strings.ToLower(text)
	const part = 8
	for i := range len(s.mark) - part + 1 {
		if strings.Contains(text, strings.ToLower(s.mark[i:i+part])) {
			return "as it is"
		}
	}
	if escaped := url.QueryEscape(s.mark); escaped != s.mark && strings.Contains(text, strings.ToLower(escaped)) {
		return "escaped"
	}
	for off := range 3 { // the mark may start at any position in a group of three bytes
		full := base64.StdEncoding.EncodeToString(append(make([]byte, off), s.mark...))
		full = strings.ToLower(full[(off+2)/3*4 : (off+len(s.mark))/3*4])
		if strings.Contains(text, full) || strings.Contains(text, strings.NewReplacer("+", "-", "/", "_").Replace(full)) {
			return "in base64"
		}
	}
	return ""
}

// nonSecretKinds are value types that cannot hold secrets.
var nonSecretKinds = strings.Fields(`address addresses algorithm bool claim condition duration format header host hosts id KEY=LIMIT label level limit
	method name names network networks number org origin part percent port role size status tier weight word`)

// nonSecretNames are the other flags and fields without secrets.
var nonSecretNames = strings.Fields(`--access-log --admin-tls-cert --api-client-ca --api-tls-cert --binary --config --history --members-dir --peer-ca
	--exec --url --ready-url --data --node --peer-cert --plan --prefix --report --rls-config --state --tls-ca --tls-cert
	--attribute --expires --for --grace --until --why --after --by --period --search --sort limits.NAME.message
	identities.jwt.audience identities.jwt.issuer routes.NAME.health.path routes.NAME.path routes.NAME.upstream_path
	routes.NAME.llm.allow_paths routes.NAME.upstreams.INDEX.models
	--upstream-proxy routes.NAME.identity_headers.HEADER routes.NAME.rejection.html routes.NAME.rejection.json
	models.MODEL prices.file routes.NAME.upstream_tls.ca routes.NAME.upstream_tls.cert`)

// New flags and fields must be classified as secret or not.
func TestSecretsAreKnown(t *testing.T) {
	known := map[string]bool{}
	for _, s := range newSecretFixture(t).secrets() {
		known[s.name[strings.LastIndexByte(s.name, ' ')+1:]] = true
	}
	for _, name := range nonSecretNames {
		if known[name] {
			t.Errorf("%s is a secret, and in nonSecretNames too", name)
		}
		known[name] = true
	}
	kinds := map[string]string{}
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		c.Flags().VisitAll(func(f *pflag.Flag) { kinds["--"+f.Name] = f.Value.Type() })
	}
	for _, f := range policy.Fields() {
		kinds[f.Path] = f.Kind
	}
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		if !slices.Contains(nonSecretKinds, strings.TrimPrefix(kinds[name], "large ")) && !known[name] {
			t.Errorf("%s, a %s, has room for a secret: add it to secretFixture.secrets, or to nonSecretNames if it never has one",
				name, kinds[name])
		}
	}
	for _, name := range nonSecretNames {
		if kinds[name] == "" {
			t.Errorf("nonSecretNames has %s, which does not exist", name)
		}
	}
}

func TestSecurityPageNamesSecrets(t *testing.T) {
	_, table, ok := strings.Cut(page(t, "docs/reference/security.md"), "\n| secret |")
	if !ok {
		t.Fatal("security.md has no table of secrets")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	var named, known []string
	for _, name := range regexp.MustCompile("`[^`]+`").FindAllString(table, -1) {
		named = append(named, strings.Trim(name, "`"))
	}
	for _, s := range newSecretFixture(t).secrets() {
		known = append(known, s.name[strings.LastIndexByte(s.name, ' ')+1:])
	}
	slices.Sort(named)
	slices.Sort(known)
	if diff := cmp.Diff(slices.Compact(known), slices.Compact(named)); diff != "" {
		t.Errorf("the table of secrets in security.md (-want +got):\n%s", diff)
	}
}
