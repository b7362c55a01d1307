package fleet

import (
	_ "embed"
	"errors"
	"os"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// budgetsPolicy is separate because the sample policy must work without a price file.
//
//go:embed budgets.yaml
var budgetsPolicy []byte

// teamsPath comes before /v1 in the route of budgetsPolicy.
const teamsPath = "/teams"

// demoPrices are fictional, in dollars per million tokens.
const demoPrices = `demo: {input: 0.50, output: 2, max_output: 4000}
demo-large: {input: 15, output: 75, max_output: 32000}
`

// writeDemoPrices writes demoPrices to a temporary file, which the caller removes.
func writeDemoPrices() (path string, _ error) {
	f, err := os.CreateTemp("", "noria-demo-prices-*.yaml")
	if err != nil {
		return "", err
	}
	_, err = f.WriteString(demoPrices)
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// demoPolicy merges the three embedded policies.
func demoPolicy(upstream, prices string) (*policy.Policy, error) {
	files, root, err := strict.ParseFiles("demo", []string{"sample.yaml", "budgets.yaml", "scheduler.yaml"},
		[][]byte{SamplePolicy, budgetsPolicy, schedulerPolicy})
	if err != nil {
		return nil, err
	}
	return policy.ReadFiles(files, root, map[string]string{
		"NORIA_ROUTES_CHAT_UPSTREAMS": upstream, "NORIA_ROUTES_MESSAGES_UPSTREAMS": upstream, "NORIA_ROUTES_TEAMS_UPSTREAMS": upstream,
		"NORIA_ROUTES_GPU_UPSTREAMS": upstream, "NORIA_PRICES_FILE": prices, "NORIA_IDENTITIES_HEADER_ORG": "X-Team",
	})
}
