package admit_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A scenario is a policy with a script. Each line is one of:
//
//	REQUEST -> RESPONSE        see send and summarize; a delayed response ends with "after TIME"
//	& REQUEST -> RESPONSE      the script continues while the request waits
//	leave REQUEST -> RESPONSE  the client disconnects after 100 ms
//	sleep TIME
//	change CHANGE              see change
//	revoke ID                  revokes the caller's keys
//	cut                        partitions the node from the two others
//
// route has the fields of the route for /. others are further routes, in which UP stands for its upstream.
type scenario struct{ name, identities, limits, scheduler, route, others, script string }

func scenarios() []scenario {
	return []scenario{
		{name: "a rate refills", limits: "ip: {key: client.ip, limit: 2/m, message: Slow down}", route: "limits: [ip]", script: `
			-> 200 ip=1/2
			-> 200 ip=0/2
			-> 429 denied by ip (2/m) ip=0/2
			from=192.0.2.2 -> 200 ip=1/2
			sleep 30s
			-> 200 ip=0/2`},
		{
			name:   "all limits are charged or none",
			limits: "all: {limit: quota 10}, ip: {key: client.ip, limit: quota 1}", route: "limits: [all, ip]", script: `
			-> 200 all=9/10 ip=0/1
			-> 429 denied by ip (quota 1) all=9/10 ip=0/1
			from=192.0.2.2 -> 200 all=8/10 ip=0/1`,
		},
		{
			name: "responses show the amount of the caller's tier", identities: "keys: KEYS, anonymous: allow", route: "limits: [user]",
			limits: "user: {key: identity.id, tiers: {pro: quota 100, free: quota 1, anonymous: unlimited}}", script: `
			key=ann -> 200 user=99/100
			key=bob -> 200 user=0/1
			key=bob -> 429 denied by user (quota 1) user=0/1
			-> 200`,
		},
		{
			name: "conditions and keys read the request", route: "limits: [write]",
			limits: `write: {key: [path, query.q], when: method == "PUT", limit: quota 1}`, script: `
			/a -> 200
			PUT /a?q=1 -> 200 write=0/1
			PUT /a?q=2 -> 200 write=0/1
			PUT /b?q=1 -> 200 write=0/1
			PUT /a?q=1 -> 429 denied by write (quota 1) write=0/1`,
		},
		{
			name: "conditions see methods in upper case", route: "limits: [write]",
			limits: `write: {when: method == "PUT", limit: quota 1}`, script: `
			put /a -> 200 write=0/1
			Put /a -> 429 denied by write (quota 1) write=0/1`,
		},
		{
			name: "dot segments pass only if they change no condition or key", route: "limits: [user, admin]",
			identities: "keys: KEYS, anonymous: allow",
			limits:     `user: {key: segment.2, limit: quota 9}, admin: {when: 'identity.tier == "free" && path.endsWith("/admin")', limit: quota 1}`,
			script: `
			/u/a/x/../y -> 200 user=8/9
			/u/a/%2e/y -> 200 user=7/9
			/u/a/../b -> 400 bad-request
			/u/a/..%2Fb -> 400 bad-request
			/u/a/..;/b -> 400 bad-request
			/u/./a -> 400 bad-request
			key=ann /u/a/admin/. -> 200 user=6/9
			key=bob /u/a/admin/. -> 400 bad-request
			/u//a/ -> 200 user=5/9`,
		},
		{
			name: "a loose route normalizes the path for conditions", route: "loose: true, limits: [login]",
			limits: `login: {when: path == "/login", limit: quota 9}`, script: `
			/Login -> 200 login=8/9
			/login;x -> 200 login=7/9`,
		},
		{
			name: "a shadow limit counts only what is admitted", route: "limits: [trial, ip]",
			limits: "trial: {limit: quota 2, shadow: true}, ip: {key: client.ip, limit: quota 1}", script: `
			-> 200 ip=0/1
			-> 429 denied by ip (quota 1) ip=0/1
			from=192.0.2.2 -> 200 ip=0/1
			from=192.0.2.3 -> 200 ip=0/1 shadow=trial`,
		},
		{name: "a request waits for its turn", limits: "pace: {limit: 1/s burst 1 queue 5}", route: "limits: [pace]", script: `
			-> 200 pace=0/1
			-> 200 pace=0/1 after 1s`},
		{
			name: "a wait that is too long costs no quota", route: "limits: [quota, pace, trial], queue: {wait: 1s}",
			limits: "quota: {limit: quota 10}, pace: {when: method == 'GET', limit: 1/m burst 1 queue 100}, trial: {limit: quota 2, shadow: true}",
			script: `
			-> 200 quota=9/10 pace=0/1
			-> 429 queue-full quota=9/10 pace=0/1
			-> 429 queue-full quota=9/10 pace=0/1
			PUT -> 200 quota=8/10`,
		},
		{
			name: "a full queue costs no quota and no turn", route: "limits: [quota, pace], queue: {requests: 1}",
			limits: "quota: {limit: quota 10}, pace: {limit: 1/s burst 1 queue 100}", script: `
			-> 200 quota=9/10 pace=0/1
			& -> 200 quota=8/10 pace=0/1 after 1s
			-> 429 queue-full quota=9/10 pace=0/1
			sleep 1.5s
			-> 200 quota=7/10 pace=0/1 after 500ms`,
		},
		{
			name: "a wait that is too long takes no turn", route: "limits: [pace], queue: {wait: 500ms}",
			limits: "pace: {limit: 1/s burst 1 queue 100}", script: `
			-> 200 pace=0/1
			-> 429 queue-full pace=0/1
			-> 429 queue-full pace=0/1
			sleep 500ms
			-> 200 pace=0/1 after 500ms`,
		},
		{
			name: "an exceeded limit is reported before a wait that is too long", route: "limits: [pace, quota], queue: {wait: 500ms}",
			limits: "pace: {limit: 1/s burst 1 queue 100}, quota: {limit: quota 1}", script: `
			-> 200 pace=0/1 quota=0/1
			-> 429 denied by quota (quota 1) pace=0/1 quota=0/1`,
		},
		{
			name: "a client that leaves the queue pays no quota", route: "limits: [quota, pace]",
			limits: "quota: {limit: quota 10}, pace: {when: method == 'GET', limit: 1/s burst 1 queue 100}", script: `
			-> 200 quota=9/10 pace=0/1
			leave -> 499 after 100ms
			PUT -> 200 quota=8/10`,
		},
		{
			name: "the turn of a client that leaves goes to the next", limits: "pace: {limit: 1/s burst 1 queue 1}",
			route: "limits: [pace]", script: `
			-> 200 pace=0/1
			leave -> 499 after 100ms
			& -> 200 pace=0/1 after 900ms
			-> 429 denied by pace (1/s queue 1) pace=0/1`,
		},
		{
			name: "a waiter is charged at its turn", route: "limits: [ip, all]",
			limits: "ip: {key: client.ip, limit: 1/s burst 1 queue 5}, all: {limit: quota 2}", script: `
			-> 200 ip=0/1 all=1/2
			& -> 429 denied by all (quota 2) ip=0/1 all=0/2 after 998ms
			from=192.0.2.2 -> 200 ip=0/1 all=0/2`,
		},
		{
			name: "a caller cannot queue more than its quota", route: "limits: [ip, all]",
			limits: "ip: {key: client.ip, limit: quota 2}, all: {limit: 1/s burst 1 queue 2}", script: `
			-> 200 ip=1/2 all=0/1
			& -> 200 ip=0/2 all=0/1 after 1s
			-> 429 queue-full ip=1/2 all=0/1
			from=192.0.2.2 -> 200 ip=1/2 all=0/1 after 2s`,
		},
		{
			name: "a wait for one queued limit does not block another", route: "limits: [ip, all]",
			limits: "ip: {key: client.ip, limit: 10/m burst 1 queue 5}, all: {limit: 1/s burst 1 queue 5}", script: `
			-> 200 ip=0/10 all=0/1
			& -> 200 ip=0/10 all=0/1 after 6.5s
			from=192.0.2.2 -> 200 ip=0/10 all=0/1 after 1s
			sleep 4.5s
			from=192.0.2.3 -> 200 ip=0/10 all=0/1`,
		},
		{
			name:       "wrong credentials are charged by address only, apart from valid ones",
			identities: "keys: KEYS, anonymous: allow", route: "limits: [ip, user, all, office]",
			limits: `ip: {key: client.ip, limit: quota 2}, user: {key: identity.id, limit: quota 10}, all: {limit: quota 10},
				office: {when: "client.ip == '192.0.2.1'", limit: quota 10}`, script: `
			key=guess -> 401 unauthorized ip=1/2
			key=guess -> 401 unauthorized ip=0/2
			key=guess -> 429 denied by ip (quota 2) ip=0/2
			key=ann -> 200 ip=1/2 user=9/10 all=9/10 office=9/10
			key=guess from=192.0.2.2 -> 401 unauthorized ip=1/2
			from=192.0.2.2 -> 200 ip=1/2 user=9/10 all=8/10`,
		},
		{
			name:       "a Basic password is a key, and a wrong one shares the bucket of wrong keys",
			identities: "keys: KEYS, anonymous: allow", route: "limits: [ip, user]",
			limits: "ip: {key: client.ip, limit: quota 2}, user: {key: identity.id, limit: quota 10}", script: `
			key=guess -> 401 unauthorized ip=1/2
			password=guess -> 401 unauthorized ip=0/2
			password=guess -> 429 denied by ip (quota 2) ip=0/2
			password=ann -> 200 ip=1/2 user=9/10
			password=guess key=ann -> 200 ip=0/2 user=8/10`,
		},
		{
			name: "missing credentials are charged as wrong ones", identities: "keys: KEYS, anonymous: deny", route: "limits: [ip]",
			limits: "ip: {key: [client.ip, method], tiers: {anonymous: quota 2, pro: unlimited, default: 1/s}}", script: `
			-> 401 unauthorized ip=1/2
			/?key=guess -> 401 unauthorized ip=0/2
			key=guess -> 429 denied by ip (quota 2) ip=0/2
			key=ann -> 200`,
		},
		{
			name:       "a limit that denies anonymous callers asks for credentials",
			identities: "keys: KEYS, anonymous: allow", route: "limits: [ip]",
			limits: "ip: {key: client.ip, tiers: {anonymous: deny, default: quota 5}}", script: `
			-> 401 unauthorized
			key=guess -> 401 unauthorized
			key=bob -> 200 ip=4/5`,
		},
		{
			name: "a token that cannot be checked yet costs nothing", route: "limits: [user]", limits: "user: {key: identity.id, limit: quota 5}",
			identities: "jwt: {jwks_url: 'http://127.0.0.1:1/', issuer: i, audience: a}, anonymous: allow", script: `
			token=eyJhbGciOiJSUzI1NiJ9.e30.c2ln -> 503 credentials-unknown after 2s
			-> 200 user=4/5`,
		},
		{
			name: "a lost holder is not the caller's fault", identities: "keys: KEYS, anonymous: deny", route: "limits: [ip]",
			limits: "ip: {key: client.ip, limit: quota 5, on_lost: deny}", script: `
			cut
			key=ann -> 503 undecided by degraded-ip (quota 5)
			key=guess -> 401 unauthorized`,
		},
		{name: "a lost holder may admit", limits: "ip: {key: client.ip, limit: quota 1, on_lost: allow}", route: "limits: [ip]", script: `
			cut
			-> 200
			-> 200`},
	}
}

// All adapters give identical responses under the same policy.
func TestScenarios(t *testing.T) {
	testtier.Slow(t)
	runScenarios(t, slices.Concat(scenarios(), overrideScenarios(), schedulerScenarios()))
}

func runScenarios(t *testing.T, all []scenario) {
	t.Helper()
	for _, s := range all {
		t.Run(s.name, func(t *testing.T) {
			var first []string
			for _, a := range adapters() {
				responses := s.run(t, a)
				if first == nil {
					first = responses
				} else if diff := cmp.Diff(first, responses); diff != "" {
					t.Errorf("responses differ (-gateway +%s):\n%s", a.name, diff)
				}
			}
		})
	}
}

// A deny limit has no Retry-After. Only the gateway returns 403, because users of subrequests and
// middleware expect 429.
func TestDeny(t *testing.T) {
	for _, a := range adapters() {
		s := scenario{limits: "closed: {limit: deny}", route: "limits: [closed]", script: "-> 429 denied by closed (deny) closed=0/0"}
		if a.name == "gateway" {
			s.script = strings.Replace(s.script, "429 denied", "403 forbidden", 1)
		}
		if response := s.run(t, a)[0]; strings.Contains(response, "Retry-After") {
			t.Errorf("%s answers %s, want no Retry-After", a.name, response)
		}
	}
}

// run returns the response to each line of the script.
func (s scenario) run(t *testing.T, a adapter) (responses []string) {
	t.Helper()
	if s.scheduler != "" {
		s.scheduler, s.route = "schedulers: {api: {"+s.scheduler+"}}\n", "scheduler: api, "+s.route
	}
	routes := strings.ReplaceAll("web: {path: /, UP, "+s.route+"}, "+s.others, "UP", "upstreams: ['http://127.0.0.1:1']")
	text := s.scheduler + "trusted_proxies: [127.0.0.0/8]\nidentities: {" + s.identities + "}\nlimits: {" +
		strings.Join(strings.Fields(s.limits), " ") + "}\nroutes: {" + strings.Join(strings.Fields(routes), " ") + "}\n"
	p := parse(t, text)
	lines := strings.Split(strings.TrimSpace(s.script), "\n")
	responses = make([]string, len(lines))
	synctest.Test(t, func(t *testing.T) {
		names := []string{"a"}
		if strings.Contains(s.script, "cut") {
			names = append(names, "b", "c")
		}
		c := clustertest.Start(t, names...)
		h, err := a.open(t, text, c.Node("a"))
		if err != nil {
			t.Fatal(err)
		}
		sleepToNextSecond()
		var waiting sync.WaitGroup
		defer waiting.Wait()
		for i, line := range lines {
			switch word, rest, _ := strings.Cut(strings.TrimSpace(line), " "); word {
			case "cut":
				c.Cut("a")
				time.Sleep(70 * time.Second) // Retry-After grows with the loss, which each run notices at another time, up to a minute
			case "change":
				change(t, p, c.Node("a"), rest)
			case "revoke":
				if _, err := callerService(t, p, c.Node("a")).RevokeKey(t.Context(), "test", callers.Revocation{ID: rest}); err != nil {
					t.Fatal(err)
				}
			case "loading":
				// The ledger is the cluster's replicated overrides and API keys.
				c.Node("a").Ledger().SetLoading(rest == "begins")
			case "distrust":
				c.Node("a").Ledger().SetDistrust(map[string]error{"begins": errors.New("no quorum")}[rest])
			case "sleep":
				d, _ := time.ParseDuration(rest)
				time.Sleep(d)
			case "&":
				waiting.Go(func() { responses[i] = step(t.Context(), t, a.name, h, rest) })
				synctest.Wait()
			case "leave":
				ctx, leave := context.WithCancel(t.Context())
				time.AfterFunc(100*time.Millisecond, leave)
				step(ctx, t, a.name, h, rest)
			default:
				responses[i] = step(t.Context(), t, a.name, h, line)
			}
		}
	})
	return responses
}

// sleepToNextSecond aligns the runs of a script. Startup time varies, and responses show milliseconds.
func sleepToNextSecond() { time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) }

func step(ctx context.Context, t *testing.T, adapter string, h http.Handler, line string) string {
	t.Helper()
	request, want, _ := strings.Cut(line, "-> ")
	began := time.Now()
	w := send(ctx, h, request)
	got := summarize(w)
	if ctx.Err() != nil {
		got, _, _ = strings.Cut(got, " ") // nobody reads more than the status
	}
	if took := time.Since(began); took > 0 {
		got += " after " + took.Truncate(time.Microsecond).String() // a scheduler rounds its timers up
	}
	if got != want {
		t.Errorf("%s: %s: got %q", adapter, strings.TrimSpace(line), got)
	}
	return dumpResponse(w)
}
