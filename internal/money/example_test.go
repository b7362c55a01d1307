package money_test

import (
	"fmt"

	"github.com/noriahq/noria/internal/money"
)

func ExampleParsePrices() {
	prices, err := money.ParsePrices("prices.yaml", []byte("gpt-x: {input: 2.50, output: 10, cached: 0.25}"))
	if err != nil {
		panic(err)
	}
	price, _ := prices.Of("gpt-x-2026-03-05")
	used := money.Counts{money.Input: 1000, money.Cached: 3000, money.Output: 500}
	weights := price.Weights(used.InputTokens(), "")
	fmt.Println(money.Format(weights.Cost(&used)))
	// Output: 0.00825
}

func ExampleParseLimit() {
	l, err := money.ParseLimit("quota 20.5 per day in Europe/Berlin")
	if err != nil {
		panic(err)
	}
	fmt.Println(l.Burst, money.FormatLimit(l))
	// Output: 20500000000 quota 20.50 per day in Europe/Berlin
}
