package policy

import (
	"strings"
	"testing"
)

func TestAmountErrorsSuggestFix(t *testing.T) {
	const comma = "a comma ends a value; write numbers without commas, such as 2500 and 2.50"
	for fields, want := range map[string]string{
		`limit: quota 20.00 per day`:                    `unit requests requires whole numbers; for dollars, use unit: usd and "quota 20.00 per day"`,
		`limit: quota $20`:                              `use unit: usd and "quota 20"`,
		`limit: 20.00 per month`:                        `use unit: usd and "quota 20.00 per month"`,
		`limit: $20/h`:                                  `use unit: usd and "20/h"`,
		`unit: llm_tokens, tiers: {a: 20 USD per week}`: `use unit: usd and "quota 20 per week"`,
		`limit: 20 per month`:                           `did you mean "quota 20 per month"?`,
		`limit: "1,000/s"`:                              `did you mean "1000/s"?`,
		`unit: usd, limit: 20.00 per day`:               `did you mean "quota 20.00 per day"?`,
		`unit: usd, limit: "$1,002,500.50 per month"`:   `did you mean "quota 1002500.50 per month"?`,
		`unit: usd, limit: "quota 2,500"`:               `did you mean "quota 2500"?`,
		`unit: usd, limit: quota 2,500`:                 comma,
		`unit: usd, limit: quota 2,500 per month`:       comma,
		`tiers: {a: quota 2,500 per month, b: 1/s}`:     comma,
		`limit: 1,000/s`:                                comma,

		// These have no likely fix.
		`unit: usd, limit: "quota 2,50"`: "such as 20.00 or 5000",
		`limit: 1/1.5d`:                  `whole days such as "2d"`,
		`limit: 20`:                      `such as "100/s"`,
	} {
		_, err := Parse("a.yaml", []byte("prices: {file: p.yaml}\nlimits: {l: {"+fields+"}}"), nil)
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%s: %v, want an error that ends with %q", fields, err, want)
		}
	}
}
