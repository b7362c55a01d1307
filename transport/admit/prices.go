package admit

import (
	"os"
	"path/filepath"

	"github.com/noriahq/noria/bucket/money"
)

// Prices returns the prices in force, or nil if the policy names no file. A call keeps the result until it is settled.
func (v *Version) Prices() *money.Prices { return v.prices.Load() }

// readPrices reads the policy's file of prices, if it names one.
func (v *Version) readPrices() error {
	from := v.Policy.Prices
	if from == nil {
		return nil
	}
	path := from.File
	if !filepath.IsAbs(path) {
		path = filepath.Join(from.Dir, path)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	prices, err := money.ParsePrices(path, text)
	v.prices.Store(prices)
	return err
}
