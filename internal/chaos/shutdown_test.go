package chaos

import (
	"testing"
	"time"
)

// A shutdown is abrupt only if most peers warn of it, and no other fault explains their warnings.
func TestAbruptShutdown(t *testing.T) {
	const (
		text  = `2026/01/01 10:00:00 WARN lost connection to peer node=a peer=b err="peer unreachable: unexpected EOF"`
		json  = `{"level":"warn","msg":"lost connection to peer","peer":"b"}`
		debug = `level=DEBUG msg="lost connection to peer" peer=b`
		other = `WARNING: lost connection to the database`
	)
	at := func(seconds float64) time.Time { return time.Unix(0, int64(seconds*1e9)) }
	for name, c := range map[string]struct {
		lines       []string // by peer
		logged      float64  // the shutdown lasts from 10 s to 11 s
		disruptions []disruption
		want        bool
	}{
		"all warn":         {lines: []string{text, json}, logged: 11, want: true},
		"most warn":        {lines: []string{text, text, ""}, logged: 12, want: true},
		"one of two warns": {lines: []string{text, ""}, logged: 11},
		"announced":        {lines: []string{debug, debug}, logged: 11},
		"another program":  {lines: []string{other, other}, logged: 11},
		"no peers":         {},
		"before":           {lines: []string{text}, logged: 9},
		"long after":       {lines: []string{text}, logged: 14},
		"during a kill":    {lines: []string{text}, logged: 11, disruptions: []disruption{{"c", at(10.5), at(10.6)}}},
		"during a pause":   {lines: []string{text}, logged: 11, disruptions: []disruption{{name: "c", from: at(1)}}},
		"between kills":    {lines: []string{text}, logged: 11, disruptions: []disruption{{"c", at(5), at(5)}, {"d", at(12), at(12)}}, want: true},
	} {
		down := shutdown{signaled: at(10), exited: at(11)}
		for _, line := range c.lines {
			var peer lossLog
			peer.observe(line, at(c.logged))
			down.peers = append(down.peers, &peer)
		}
		if got := down.wasAbrupt(c.disruptions); got != c.want {
			t.Errorf("%s: abrupt is %v, want %v", name, got, c.want)
		}
	}
}
