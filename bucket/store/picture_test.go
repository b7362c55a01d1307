package store_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

var updatePicture = flag.Bool("update-picture", false, "rewrite the manual's picture of the algorithms")

const pictureHead = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 350" font-family="sans-serif" font-size="14" fill="#1f2328">
<rect width="900" height="350" fill="#fff"/>
<circle cx="206" cy="22" r="4" fill="#1a7f37"/><text x="216" y="27">served</text>
<path d="M292 19l6 6m0 -6l-6 6" stroke="#cf222e" stroke-width="1.5"/><text x="306" y="27">rejected</text>
<path d="M386 16l20 12" stroke="#8c959f"/><text x="412" y="27">waiting</text>
<rect x="486" y="14" width="24" height="16" fill="#ddf4ff"/><text x="516" y="27">busiest 10 s</text>
`

func pictureX(at time.Duration) float64 { return 200 + 20*at.Seconds() }

// drawLimit sends the traffic through a Store and draws one row. It returns the most requests that
// were served in any 10 s.
func drawLimit(t *testing.T, svg *strings.Builder, y int, limit string) (most int) {
	t.Helper()
	k, marks := newTimedKey(t, limit), new(strings.Builder)
	var served []time.Duration
	for at := 7250 * time.Millisecond; at < 21*time.Second; at += time.Second / 2 {
		k.wait(at - time.Duration(k.now))
		d := k.take(1)
		if !d.Allowed {
			fmt.Fprintf(marks, `<path d="M%g %dl6 6m0 -6l-6 6" stroke="#cf222e" stroke-width="1.5"/>`+"\n", pictureX(at)-3, y-18)
			continue
		}
		served = append(served, at+d.Delay)
		fmt.Fprintf(marks, `<path d="M%g %dL%g %d" stroke="#8c959f"/><circle cx="%[3]g" cy="%[4]d" r="4" fill="#1a7f37"/>`+"\n",
			pictureX(at), y-15, pictureX(at+d.Delay), y+12)
	}
	var from time.Duration
	for i, first := range served {
		for i+most < len(served) && served[i+most] < first+10*time.Second {
			most, from = most+1, first
		}
	}
	fmt.Fprintf(svg, `<rect x="%g" y="%d" width="200" height="48" fill="#ddf4ff"/>`+"\n%s", pictureX(from)-5, y-24, marks)
	fmt.Fprintf(svg, `<text x="888" y="%d" text-anchor="end">%d in 10 s</text>`+"\n", y+5, most)
	return most
}

// The manual's picture shows what the Store decides.
func TestAlgorithmPicture(t *testing.T) {
	var svg strings.Builder
	svg.WriteString(pictureHead)
	for at := time.Duration(0); at <= 30*time.Second; at += 10 * time.Second {
		fmt.Fprintf(&svg, `<path d="M%g 48V318" stroke="#d0d7de"/><text x="%[1]g" y="336" text-anchor="middle">%g s</text>`+"\n",
			pictureX(at), at.Seconds())
	}
	for i, row := range []struct {
		name, limit string
		most        int
	}{
		{"Token bucket", "5/10s", 9},
		{"Leaky bucket", "5/10s burst 1 queue 3", 5},
		{"Fixed window", "window 5 per 10s", 10},
		{"Sliding window", "sliding 5 per 10s", 5},
	} {
		y := 82 + 68*i
		fmt.Fprintf(&svg, `<text x="12" y="%d" font-weight="bold">%s</text><text x="12" y="%d" font-family="monospace" font-size="13">%s</text>`+"\n",
			y-4, row.name, y+15, row.limit)
		if most := drawLimit(t, &svg, y, row.limit); most != row.most {
			t.Errorf("%s served %d in 10 s, expected %d", row.limit, most, row.most)
		}
	}
	svg.WriteString("</svg>\n")
	const path = "../../docs/start/algorithms.svg"
	if *updatePicture {
		if err := os.WriteFile(path, []byte(svg.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); err != nil || string(have) != svg.String() {
		t.Errorf("%s is outdated (%v): run go test ./bucket -run Picture -update-picture", path, err)
	}
}
