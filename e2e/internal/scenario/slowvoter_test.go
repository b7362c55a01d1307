package scenario

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Whatever the delay of the only other voter, a leaver keeps its vote if the staying node's fence
// would lapse without it.
func TestLeaverNextToSlowVoter(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	for delay := 300 * time.Millisecond; delay <= 700*time.Millisecond; delay += 25 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			s := mustParse(t, fmt.Sprintf(`cluster state dns latency=250µs
				start n1 n2 n3
				settle
				slow %v n1
				wait 133ms
				stop n1
				wait 548ms
				stop n3
				wait 7s
				resume n1
				settle`, delay))
			h := Run(t, s, logger(t))
			if violations := Check(h); len(violations) > 0 {
				t.Fatal(explain(s, h, violations))
			}
		})
	}
}
