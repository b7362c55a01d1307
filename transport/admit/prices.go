package admit

import (
	"context"
	"log/slog"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/transport/watch"
)

// Prices returns the prices in force, or nil if the policy names no file. A call keeps the result until it is settled.
func (v *Version) Prices() *money.Prices { return v.prices.Load() }

// readPrices reads the policy's file of prices, if it names one.
func (v *Version) readPrices() error {
	if v.Policy.Prices == nil {
		return nil
	}
	path := v.Policy.Prices.Path()
	v.priceFile = watch.New(money.MaxFile, func(contents [][]byte) error {
		prices, err := money.ParsePrices(path, contents[0])
		if err == nil {
			v.prices.Store(prices)
		}
		return err
	}, path)
	return v.priceFile.Read()
}

// watchPrices reads the file of prices again whenever it changes, until ctx ends. It returns at once if there is none.
func (v *Version) watchPrices(ctx context.Context, logger *slog.Logger) {
	if v.priceFile == nil {
		return
	}
	logger = logger.With("file", "prices", "path", v.Policy.Prices.Path())
	_ = v.priceFile.Run(ctx, func(err error) { // it returns nil
		if err != nil {
			logger.Error("changed file refused, its previous content stays in use", "err", err)
			return
		}
		logger.Info("changed file read")
	})
}
