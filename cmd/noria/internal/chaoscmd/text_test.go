package chaoscmd

import (
	"bytes"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/clitest"
	"github.com/noriahq/noria/internal/chaos"
)

func TestChaosOutput(t *testing.T) {
	at, last := 0.021, 2.812
	v := chaos.Verdict{
		Seconds: 30, Overloaded: "its timers fired up to 120ms late", Plan: chaos.New(),
		Notes: []string{"3 responses degraded in 1 period without a fault: holders did not respond to their peers within 250ms"},
		Halves: []chaos.Half{
			{Name: chaos.TooMuch, Seen: "k4 got 37 of quota 20, 17 too many; 5 keys"},
			{Name: chaos.TooLittle, Seen: "2 of 9990 rejected requests had tokens left"},
		},
		Refusals: chaos.Refusals{All: 9_990, Wrong: 2, Degraded: 2, Keys: 1, First: []chaos.WrongRefusal{
			{Key: "k9", Limit: "100/m", Cost: 1, Spare: 96, At: 6.1, Took: 0.25, Node: "a", Degraded: true, After: "kill d at 6s"},
		}},
		Undone: []chaos.Undone{{Do: "deploy", At: 29, Why: "the run ended before it was complete"}},
		Requests: chaos.Tally{All: 30_000, Allowed: 20_000, Denied: 9_990, Degraded: 452, Failed: 10, Errors: map[string]int64{
			"no answer until the deadline": 9, "connection refused or broken": 1,
		}},
		Promises: []chaos.Promise{
			{
				Number: 1, Name: "steady: B + r*t", Bound: "20 tokens", Seen: "20 of quota 20", Key: "k0",
				Window: "1.05s from 18.5ms on", Kept: true,
			},
			{
				Number: 3, Name: "kill: B + r*t + lost", Bound: "20 tokens",
				Seen: "37 of quota 20, 17 too many; 5 keys", Key: "k4", Window: "8.04s from 3.47s on",
			},
			{Name: "nodes stay up and come back", Bound: "0 exits", Seen: "0", Kept: true},
		},
		Faults: []chaos.FaultReport{
			{
				Kind: "kill", Node: "d", At: 6, Took: 0.01, Agreed: &last, Degraded: 452, Wrong: 2, First: &at, Last: &last, Keys: 151,
				Before: chaos.Latency{Answers: 1000, P50: 1.2, P99: 11.1}, During: chaos.Latency{Answers: 2000, P50: 1.4, P99: 63.6},
			},
			{Kind: "pause", Node: "a", At: 13, Took: 4, Keys: -1, Note: "something is to be said"},
		},
	}
	var text, data bytes.Buffer
	chaosText(false, v)(&text)
	if err := (cli.Output{Format: "json"}).Print(&data, v, nil); err != nil {
		t.Fatal(err)
	}
	clitest.Golden(t, "output/chaos.txt", text.String())
	clitest.Golden(t, "output/chaos.json", data.String())
}
