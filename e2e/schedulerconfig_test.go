package e2e

import (
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// config check explains why a scheduler cannot work. Each comment in the policies is part of an expected message.
func TestSchedulerConfigMessages(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const invalid = `
limits:
  a: {limit: 1/s, learn: requests}
  b: {limit: 1/h, learn: requests}  # also learns requests
  c: {limit: 1/s, key: host}        # one queue per key
  d: {limit: 1/s queue 1}           # its own queue
  e: {limit: quota 1 per day}       # is a quota
  f: {limit: 1/s, shadow: true}     # shadow limit never
  g: {limit: 1/s, unit: bytes}      # counts bytes
  h: {tiers: {default: 1/s}}        # bucket per tier
  i: {limit: 1/s, counts: sum}      # counts: sum requires
  j: {limit: 1/s, learn: tokens}    # learn: tokens requires
  k: {limit: 1/s, learn: requests}  # require a scheduler
schedulers:
  s: {limits: [a, b, c, d, e, f, g, h], spare: 5%} # add low
  t: {limits: i, tiers: {gold: 2}}  # add tenant
  u: {limits: a}                    # already belongs
  v: {tenant: mcp.tool}
  w: {spare: 5}                     # expected a percentage
routes:
  q: {path: /q, scheduler: s, limits: d} # waits only in the scheduler
  x: {path: /x, scheduler: none}    # not defined in schedulers
  y: {path: /y, scheduler: v}       # requires a route of kind mcp
  z: {scheduler: s, queue: {requests: 0}} # no request can wait
`
	const ineffective = `
limits: {d: {limit: 1/s}}
schedulers: {t: {limits: d}}        # no route uses scheduler t
routes: {r: {limits: d}}            # bypass the queue
`
	const questionable = `
limits:
  a: {limit: 1/s, unit: llm_tokens, learn: input-tokens}  # also counts output
  b: {limit: 1/s, unit: llm_tokens, learn: output-tokens} # also counts input
  c: {limit: 1/s, learn: requests}  # cannot learn on route r
  d: {limit: 1/s, key: host}        # only one tenant
schedulers:
  s: {limits: [a, b, c]}
  t: {limits: d, tenant: host}
routes:
  r: {kind: openai, upstreams: "http://127.0.0.1:1", scheduler: s}
  q: {path: /q, upstreams: "http://127.0.0.1:1", scheduler: t}
`
	const empty = "schedulers: {s: {tenant: host}} # requires limits" // reported last, since other errors can cause it
	for _, commented := range []string{invalid, empty, ineffective, questionable} {
		var lines, messages []string
		for line := range strings.SplitSeq(commented, "\n") {
			line, message, _ := strings.Cut(line, "# ")
			lines, messages = append(lines, line), append(messages, message)
		}
		printed := harness.Run(t, nil, "config", "check", policyFile(t, strings.Join(lines, "\n")))
		for _, message := range messages {
			if !strings.Contains(printed.Stdout+printed.Stderr, message) {
				t.Errorf("expected %q in %+v", message, printed)
			}
		}
	}
}
