package gateway_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
)

const background = `{"model":"expensive","input":"abcd","background":true,"max_output_tokens":5000}`

// A background result is charged to the original request's model, although the fetch names none.
func TestBackgroundResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "model: {key: [identity.id, model], unit: llm_tokens, limit: quota 1000000 per day}",
			"limits: [tokens, model], llm: {weights: {expensive: {input: 2, output: 10}}}")
		s.send("POST /v1/responses", background, `{"id":"r1","status":"queued","usage":null}`)
		s.wantSpent("the start", 50_002)
		for range 2 {
			s.send("GET /v1/responses/r1", "", `{"id":"r1","model":"other-2026","status":"completed","usage":`+usageJSON(100, 80)+`}`)
		}
		s.wantSpent("the result", 1000)
		s.send("POST /v1/responses", background, `{"id":"r2","status":"queued"}`)
		s.send("GET /v1/responses/r2", "", `{"id":"r2","status":"failed","error":{"code":"server_error"},"usage":null}`)
		s.wantSpent("a response that has failed", 1000)
		if got := s.spent("model", "ann", "expensive"); got != 1000 {
			t.Errorf("the limit of the model was charged %d, want 1000", got)
		}
		if want := `"tokens":{"input":100,"cached":0,"output":80},"usage":{"input":100,"output":80},"replaces":{"input":1,"output":5000}`; strings.Count(s.lines.String(),
			want) != 1 {
			t.Errorf("the access logs do not have %s once:\n%s", want, s.lines.String())
		}
	})
}

// A caller without a team gets its estimate back, although it fetches the result from another address.
func TestBackgroundResponseWithoutTeam(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "team: {key: identity.org, unit: llm_tokens, limit: quota 1000000 per day}", "limits: [tokens, team]")
		s.send("POST /v1/responses", background, `{"id":"r1","status":"queued"}`)
		s.next([]string{`{"id":"r1","status":"completed","usage":` + usageJSON(100, 80) + `}`}).
			do("GET", "/v1/responses/r1", "", "X-User", "ann", "X-Forwarded-For", "203.0.113.9")
		time.Sleep(3 * time.Second) // wait for settlements
		d, err := s.gateways[0].node.Peek(t.Context(), "4:team3=ann", bucket.MustParseLimit("quota 1000000 per day"))
		if spent := 1_000_000 - d.Remaining; err != nil || spent != 180 {
			t.Errorf("ann has spent %d, %v; want 180", spent, err)
		}
	})
}

// Otherwise a caller could carry tokens into the next period.
func TestEarlierPeriodIsNotRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "short: {unit: llm_tokens, limit: window 6000 per 10s}", "limits: [tokens, short]")
		s.send("POST /v1/responses", background, `{"id":"r1","status":"queued"}`)
		time.Sleep(time.Until(time.Now().Truncate(10 * time.Second).Add(10 * time.Second)))
		s.send("POST /v1/responses", background, `{"id":"r2","status":"queued"}`)
		s.send("GET /v1/responses/r1", "", `{"id":"r1","status":"completed","usage":`+usageJSON(100, 100)+`}`)
		if got := s.send("POST /v1/responses", background, `{}`); got != 429 {
			t.Errorf("a second estimate of 5,001 in a window of 6,000: status %d, want 429", got)
		}
		s.wantSpent("both, under a quota that has not ended", 200+5001)
	})
}

// A run that continues after tool outputs is charged once.
func TestRunWithTools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "", "limits: [tokens]")
		s.send("POST /v1/threads/t1/runs",
			`{"stream":true}`, sse(`{"id":"run1","status":"queued"}`, `{"id":"run1","status":"requires_action"}`, "[DONE]"))
		whole := `{"id":"run1","status":"completed","usage":` + usageJSON(3000, 500) + `}`
		s.send("POST /v1/threads/t1/runs/run1/submit_tool_outputs", `{"stream":true,"tool_outputs":[]}`,
			sse(`{"id":"step1","status":"completed","usage":`+usageJSON(1000, 100)+`}`, whole, "[DONE]"))
		s.wantSpent("the run", 3500)
		s.send("GET /v1/threads/t1/runs/run1", "", whole)
		s.send("GET /v1/threads/t1/runs/run1/steps", "", `{"data":[{"id":"step1","usage":`+usageJSON(1000, 100)+`}]}`)
		s.wantSpent("reads of the run and its steps", 3500)
	})
}

// Each run of a batch is charged, however its file was uploaded, and its usage replaces the estimate.
func TestBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", `no: {when: 'model == "m" && identity.id == "eve"', limit: deny}`, "limits: [tokens, no]")
		lines := strings.Repeat(`{"custom_id":"x","body":{"model":"m","max_tokens":995,"messages":[{"role":"user","content":"hi"}]}}`+
			"\n", 10)
		form := func(purpose, content string) string {
			return fmt.Sprintf("--B\r\nContent-Disposition: form-data; name=\"purpose\"\r\n\r\n%s\r\n"+
				"--B\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n%s\r\n--B--\r\n", purpose, content)
		}
		s.sendAs("bob", "POST /v1/files", form("batch", lines), `{"id":"file1"}`)
		s.send("POST /v1/uploads/up1/parts", form("", lines[:350]), `{"id":"part1"}`)
		s.send("POST /v1/uploads/up1/parts", form("", lines[350:]), `{"id":"part2"}`)
		s.send("POST /v1/uploads/up1/complete", `{"part_ids":["part1","part2"]}`, `{"id":"up1","file":{"id":"file2"}}`)
		s.wantSpent("the uploads", 0)
		for i, file := range []string{"file1", "file1", "file2"} {
			s.send("POST /v1/batches", `{"input_file_id":"`+file+`"}`, fmt.Sprintf(`{"id":"batch%d","status":"validating"}`, i))
		}
		s.wantSpent("three runs", 30_000)
		if got := s.sendAs("eve", "POST /v1/batches", `{"input_file_id":"file2"}`, `{}`); got != 403 {
			t.Errorf("a run of a denied model: status %d, want 403", got)
		}
		s.send("POST /v1/batches", `{"input_file_id":"foreign"}`, `{"id":"batch3","status":"validating"}`)
		s.send("GET /v1/batches", "", `{"data":[{"id":"batch0","status":"completed","usage":`+usageJSON(50, 50)+`},`+
			`{"id":"batch3","status":"completed","usage":`+usageJSON(4000, 3000)+`}]}`)
		s.wantSpent("the usage of two, one with a file that did not pass the gateway", 20_000+100+7000)
	})
}

// A POST that only reads known objects costs no more than a GET.
func TestReadsByPost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "", "limits: [tokens]")
		s.send("POST /v9/jobs", `{"input":"hi","max_tokens":500}`, `{"id":"j1","status":"queued"}`)
		done := `{"id":"j1","status":"completed","usage":` + usageJSON(100, 50) + `}`
		for range 2 {
			s.send("POST /v9/jobs.get", `{"id":"j1"}`, done)
			s.send("POST /v9/jobs/search", `{"since":1}`, `{"data":[`+done+`],"meta":{"total":57}}`)
		}
		s.wantSpent("polls and searches", 150)
		s.send("POST /v9/recipes.run", `{"recipe_id":"r1"}`, `{"id":"j2","recipe_id":"r1","usage":`+usageJSON(100, 50)+`}`)
		s.send("POST /v9/draw", `{"name":"a cat"}`, `{"usage":`+usageJSON(100, 50)+`}`)
		s.wantSpent("calls that have only an ID or a name", 450)
		for turn := 1; turn <= 3; turn++ {
			s.send("POST /v9/sessions/s1/messages",
				`{"input":"hi"}`, `{"id":"s1","status":"idle","usage":`+usageJSON(100*turn, 50*turn)+`}`)
		}
		s.wantSpent("three turns that each return the session with its sum", 900)
	})
}

// No bucket is refunded more than it was charged.
func TestRefundsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "team: {key: header.X-Team, unit: llm_tokens, limit: quota 1000000 per day}",
			"limits: [tokens, team], llm: {reserve_at_most: 100}")
		s.team = "b"
		s.send("POST /v1/chat/completions", chat(9, ""), `{"usage":`+usageJSON(3000, 3000)+`}`)
		s.send("POST /v1/responses", strings.Replace(background, "5000", "2000000000", 1), `{"id":"r1","status":"queued"}`)
		s.send("GET /v1/responses/r1", "", `{"id":"r1","status":"completed","usage":`+usageJSON(100, 100)+`}`)
		s.wantSpent("an estimate above the largest cost", 6200)
		s.team = "a"
		s.send("POST /v1/responses", background, `{"id":"r2","status":"queued"}`)
		s.team = "b"
		s.send("GET /v1/responses/r2", "", `{"id":"r2","status":"completed","usage":`+usageJSON(100, 100)+`}`)
		s.wantSpent("a result that is fetched for another team", 6400)
		res, _ := s.gateways[0].do("POST", "/v9/look", `{}`, "X-User", "bob", "X-Team", "b")
		if got, want := res.Header.Get("Ratelimit"), fmt.Sprintf(`"team";r=%d;`, 1_000_000-6400-1); !strings.Contains(got, want) {
			t.Errorf("the team that has fetched the result has %s, want %s", got, want)
		}
	})
}
