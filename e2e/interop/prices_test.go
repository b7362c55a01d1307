package interop

import (
	"math/big"
	"strconv"
	"testing"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// With the prices of the package genai-prices, generated usage costs what that package computes,
// rounded up to 10^-9 dollars.
func TestCostsAgreeWithGenaiPrices(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	const list, calls = "requirements-prices.txt", 10_000
	python := findPip(t)
	dir := install(t, "prices", []string{list}, func(dir string) {
		runWithin(t, installTimeout, python, pipInstall(dir, list, "--no-compile")...)
	})
	var oracle struct {
		Prices string
		Calls  []struct {
			Model, Tier, Cost string
			Counts            map[string]int64
		}
	}
	decodeJSON(t, run(t, python, "prices.py", dir, strconv.Itoa(calls)), &oracle)
	prices, err := money.ParsePrices("prices.yaml", []byte(oracle.Prices))
	if err != nil || len(oracle.Calls) != calls {
		t.Fatalf("%d calls, %v", len(oracle.Calls), err)
	}
	var long, tiered int
	for _, call := range oracle.Calls {
		var used money.Counts
		for k := range money.Kinds {
			used[k] = call.Counts[k.String()]
		}
		price, _ := prices.Of(call.Model)
		w := price.Weights(used.InputTokens(), call.Tier)
		want, _ := new(big.Rat).SetString(call.Cost + "e9")
		if over := want.Sub(big.NewRat(w.Cost(&used), 1), want); over.Sign() < 0 || over.Cmp(big.NewRat(1, 1)) >= 0 {
			t.Fatalf("%+v costs %s", call, money.Format(w.Cost(&used)))
		}
		if w != price.Weights(0, call.Tier) {
			long++
		}
		if w != price.Weights(used.InputTokens(), "") {
			tiered++
		}
	}
	if long < calls/20 || tiered < calls/20 {
		t.Errorf("%d calls had the prices of long prompts, and %d those of a service tier; want a twentieth of all for each", long, tiered)
	}
}
