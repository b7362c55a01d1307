package commands

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// allCommands omits the commands that cobra adds.
func allCommands(root *cobra.Command) []*cobra.Command {
	commands := []*cobra.Command{root}
	for _, c := range root.Commands() {
		commands = append(commands, allCommands(c)...)
	}
	return commands
}

func TestHelp(t *testing.T) {
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		path := strings.Fields(c.CommandPath())[1:]
		t.Run(strings.Join(path, " "), func(t *testing.T) {
			status, out, errs := runCLI(t, nil, append(path, "--help")...)
			if status != cli.StatusOK || errs != "" {
				t.Errorf("--help exits with %d, %q", status, errs)
			}
			if !strings.Contains(out, "Examples:\n  noria ") {
				t.Errorf("--help has no example")
			}
			clitest.Golden(t, "help/"+strings.Join(append([]string{"noria"}, path...), "-")+".txt", out)
		})
	}
}

// Cobra adds the completion commands when it runs, so TestHelp does not see them.
func TestCompletionHelpListsPlainSwitches(t *testing.T) {
	if _, out, _ := runCLI(t, nil, "completion", "bash", "--help"); !strings.Contains(out, "--no-descriptions ") {
		t.Errorf("--no-descriptions is not listed as a plain switch:\n%s", out)
	}
}

func TestFlagsHaveVariables(t *testing.T) {
	for _, c := range allCommands(newRoot(&cli.Process{})) {
		seen := map[string]string{}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			env := cli.Annotation(f, cli.InEnv)
			if f.Name == "help" || f.Name == "version" {
				return
			}
			if !strings.HasPrefix(env, "NORIA_") || strings.Count(env, "_") < 2 || env != strings.ToUpper(env) {
				t.Errorf("%s --%s has the variable %q, want NORIA_<SECTION>_<NAME>", c.CommandPath(), f.Name, env)
			}
			if other := seen[env]; other != "" {
				t.Errorf("%s --%s and --%s have the same variable %s", c.CommandPath(), f.Name, other, env)
			}
			seen[env] = f.Name
			if f.DefValue != "" {
				if err := f.Value.Set(f.DefValue); err != nil {
					t.Errorf("%s --%s: its default %q is not valid: %v", c.CommandPath(), f.Name, f.DefValue, err)
				}
			}
		})
	}
}

// Usage errors exit with status 2 and suggest a fix.
func TestBadUsage(t *testing.T) {
	for _, c := range []struct {
		line string // arguments, separated by |
		env  []string
		want []string // texts in the error, in this order
	}{
		{line: "chek", want: []string{`unknown command "chek"`, "did you mean noria check?", `"noria --help"`}},
		{line: "sevre", want: []string{"did you mean noria serve?"}},
		{line: "reset|ann", want: []string{`unknown command "reset"`, "did you mean noria limits reset?"}},
		{line: "xyzzy", want: []string{`unknown command "xyzzy"`, `"noria --help"`}},
		{line: "help|nonsense", want: []string{`unknown command "nonsense"`, `"noria --help"`}},
		{line: "help|chek", want: []string{"did you mean noria check?"}},
		{line: "help|config|chck", want: []string{"did you mean noria config check?"}},
		{line: "config|chck|f", want: []string{"did you mean noria config check?"}},
		{line: "--nodes|3", want: []string{"unknown flag --nodes"}},
		{line: "serve|--gosip|x", want: []string{"unknown flag --gosip", "did you mean --gossip?", `"noria serve --help"`}},
		{line: "serve|--max_keys|5", want: []string{"did you mean --max-keys?"}},
		{line: "serve|--serve", want: []string{"did you mean --serve-alone?"}},
		{line: "serve|-x", want: []string{"unknown flag -x"}},
		{line: "serve|more", want: []string{`unexpected argument "more"`, "noria serve"}},
		{line: "serve|--max-conn-age|5ms", want: []string{`--max-conn-age is "5ms"`, "from 1s to 720h", "or 0"}},
		{
			line: "serve|--proxy-protocol-from|10.0.0.0/33",
			want: []string{`--proxy-protocol-from is "10.0.0.0/33"`, "expected a network such as 10.0.0.0/8, or an address"},
		},
		{line: "serve|--max-keys", want: []string{"--max-keys requires a value"}},
		{line: "serve|--max-keys|many", want: []string{`--max-keys is "many"`, "expected a whole number of at least 1"}},
		{line: "serve|--max-keys|0", want: []string{"expected a whole number of at least 1"}},
		{line: "serve|--peer-wait|50", want: []string{`--peer-wait is "50"`, "expected a duration from 1ms to 1m, such as 50ms"}},
		{line: "serve|--api|8083", want: []string{`--api is "8083"`, "expected HOST:PORT"}},
		{line: "serve|--role|gatway", want: []string{"expected auto, holder or gateway", `did you mean "gateway"?`}},
		{line: "serve|--api|127.0.0.1:99999", want: []string{"a port from 0 to 65535"}},
		{line: "serve|--join|here:0", want: []string{"a port from 1 to 65535"}},
		{line: "serve|--log-level|inof", want: []string{"expected debug, info, warn or error", `did you mean "info"?`}},
		{line: "serve|--upstream|localhost:80", want: []string{"expected http:// or https://"}},
		{line: "serve|--key|clientip", want: []string{"expected client.ip or header.NAME"}},
		{line: "serve|--limit|100", want: []string{"--limit", "bad limit"}},
		{line: "serve|--serve-alone=perhaps", want: []string{"expected true or false"}},
		{line: "serve|--name|", want: []string{"--name", "must not be empty"}},
		{line: "serve|--peer|0.0.0.0:0", want: []string{"--advertise-peer"}},
		{line: "serve|--gossip|elsewhere:0", want: []string{"elsewhere"}},
		{line: "serve|--config|testdata/none.yaml", want: []string{"testdata/none.yaml"}},
		{line: "serve", env: []string{"NORIA_LISTEN_API=x"}, want: []string{`NORIA_LISTEN_API is "x"`, "expected HOST:PORT"}},
		{
			line: "serve", env: []string{"NORIA_LISTEN_API=x", "NORIA_NODE_MAX_KEYS=y"},
			want: []string{"NORIA_NODE_MAX_KEYS", "NORIA_LISTEN_API"},
		},
		{line: "fleet|--nodes|0", want: []string{"expected a whole number from 1 to 50"}},
		{line: "fleet|--free-prots", want: []string{"did you mean --free-ports?"}},
		{line: "check", want: []string{"KEY is missing", "noria check [KEY LIMIT]"}},
		{line: "check|k", want: []string{"LIMIT is missing"}},
		{line: "check|k|100/s|burst|200", want: []string{`unexpected argument "burst"`, "Quote a limit"}},
		{line: "check|k|100", want: []string{`"100"`, "bad limit"}},
		{line: "check|--all|k", want: []string{"expected KEY=LIMIT"}},
		{line: "check|--all|k=9", want: []string{`"9"`, "bad limit"}},
		{line: "check|k|1/s|--cost|-1", want: []string{"expected a whole number from 0 to 100000000000000000"}},
		{line: "check|k|1/s|--on-lost|alow", want: []string{`did you mean "allow"?`}},
		{line: "check|k|1/s|--node|x", want: []string{"expected HOST:PORT"}},
		{line: "status|--output|yaml", want: []string{"expected text or json"}},
		{line: "ring" + strings.Repeat("|k", 101), want: []string{"101 keys, expected at most 100"}},
		{line: "usage", want: []string{"NAME is missing"}},
		{line: "usage|--for|ann", want: []string{`--for is "ann"`, "expected PART=VALUE"}},
		{line: "limits|grnat", want: []string{"did you mean noria limits grant?"}},
		{line: "limits|set|tokens|--for|model=a", want: []string{"AMOUNT is missing"}},
		{line: "limits|set|tokens|--for|model=a|quota|5", want: []string{`unexpected argument "5"`, "Quote a limit"}},
		{line: "limits|set|tokens|deny|--for|model=a|--for|model=b", want: []string{"model is given more than once"}},
		{line: "limits|grant|tokens|5|--for|model=a", want: []string{"--id is required"}},
		{line: "limits|reset|tokens|--for|model=a|--until|7d", want: []string{"unknown flag --until"}},
		{line: "limits|import|testdata/none.json", want: []string{"testdata/none.json: no such file"}},
		{line: "limits|import|-", want: []string{"no list of changes", "noria limits export"}},
		{line: "bench|10.0.0.1:8081", want: []string{"--allow-remote"}},
		{line: "bench|http://example.com:80", want: []string{"example.com is not this machine", "--allow-remote"}},
		{line: "bench|nowhere", want: []string{`target "nowhere"`, "http://HOST:PORT"}},
		{line: "bench|--stream|http://127.0.0.1:1", want: []string{"--stream requires gRPC"}},
		{line: "bench|--batch|10|--keys|5", want: []string{"--batch 10 exceeds --keys 5"}},
		{line: "bench|--duration|25h", want: []string{"expected a duration from 1ms to 24h"}},
		{line: "config|check", want: []string{"FILE is missing"}},
		{line: "config|hash-kye", want: []string{"did you mean noria config hash-key?"}},
		{line: "config|hash-key", want: []string{"no API key on standard input"}},
		{line: "config|hash-key|secret", want: []string{"pass the API key on standard input"}},
		{line: "config|hash-key|--key|a b", want: []string{"--key", "expected 1 to 512 letters, digits or symbols, without spaces"}},
		{line: "config|hash-key|--key|k|--id|a\nb", want: []string{"--id", "expected a string of 1 to 256 bytes"}},
	} {
		t.Run(c.line, func(t *testing.T) {
			status, out, errs := runCLI(t, c.env, strings.Split(c.line, "|")...)
			if status != cli.StatusUsage || out != "" {
				t.Errorf("exits with %d and prints %q, want %d and nothing", status, out, cli.StatusUsage)
			}
			rest, ok := errs, strings.HasPrefix(errs, "noria: ")
			for _, w := range c.want {
				var found bool
				_, rest, found = strings.Cut(rest, w)
				ok = ok && found
			}
			if !ok {
				t.Errorf("says\n%s\nwant %q", errs, c.want)
			}
		})
	}
}

func TestUnreachableNodeExitStatus(t *testing.T) {
	nobody := "127.0.0.1:1"
	for _, line := range [][]string{
		{"check", "k", "1/s", "--node", nobody},
		{"status", "--node", nobody},
		{"ring", "k", "--admin", nobody},
		{"bench", nobody},
		{"bench", "http://" + nobody},
	} {
		status, out, errs := runCLI(t, nil, line...)
		if status != cli.StatusUnreachable || out != "" || !strings.Contains(errs, nobody) || !strings.Contains(errs, "refused") {
			t.Errorf("%q exits with %d, %q, %q; want %d and that %s refused", line, status, out, errs, cli.StatusUnreachable, nobody)
		}
	}
}

func TestWrongPortSuggestsFix(t *testing.T) {
	testtier.Realtime(t)
	_, ready := serveNode(t, "--name", "a")
	dir := filepath.Join(t.TempDir(), "secure")
	if status, _, errs := runCLI(t, nil, "config", "init", "--tls", "--dir", dir, "a"); status != cli.StatusOK {
		t.Fatal(errs)
	}
	for _, c := range []struct {
		want string
		line []string
	}{
		{"does not implement the Noria API", []string{"status", "--node", ready.Peer}},
		{"use the node's --admin address", []string{"ring", "k", "--admin", ready.GRPC}},
		{"use the node's --admin address", []string{"events", "--admin", ready.GRPC}},
		{"does not use TLS", []string{"check", "k", "1/s", "--node", ready.GRPC, "--secure", dir}},
		{"does not use TLS", []string{"ring", "k", "--admin", ready.Admin, "--secure", dir}},
	} {
		if status, _, errs := runCLI(t, nil, c.line...); status != cli.StatusUnreachable || !strings.Contains(errs, c.want) {
			t.Errorf("%q exits with %d, %q; want %d and %q", c.line, status, errs, cli.StatusUnreachable, c.want)
		}
	}
}

func TestCompletion(t *testing.T) {
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		status, out, errs := runCLI(t, nil, "completion", shell)
		if status != cli.StatusOK || !strings.Contains(out, "noria") || errs != "" {
			t.Errorf("completion %s exits with %d, %q and %d bytes", shell, status, errs, len(out))
		}
	}
}

// "noria --version" prints the first line of "noria version".
func TestVersionFlag(t *testing.T) {
	_, long, _ := runCLI(t, nil, "version")
	first, _, _ := strings.Cut(long, "\n")
	for _, flag := range []string{"--version", "-v"} {
		if status, out, errs := runCLI(t, nil, flag); status != cli.StatusOK || out != first+"\n" || errs != "" {
			t.Errorf("noria %s exits with %d, %q, %q; want %q", flag, status, out, errs, first)
		}
	}
}
