package billing

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/watch"
)

// A priceFile holds the current prices. The zero value has none.
type priceFile struct {
	current atomic.Pointer[money.Prices] // calls keep their snapshot until settled
	path    string
	file    *watch.Files // nil if the policy has no prices
}

func (f *priceFile) open(p *policy.Policy) error {
	if p.Prices == nil {
		return nil
	}
	f.path = p.Prices.Path()
	f.file = watch.New(money.MaxFile, func(contents [][]byte) error {
		prices, err := money.ParsePrices(f.path, contents[0])
		if err == nil {
			f.current.Store(prices)
		}
		return err
	}, f.path)
	return f.file.Read()
}

// run reloads the file, if any, on change until ctx ends.
func (f *priceFile) run(ctx context.Context, logger *slog.Logger) {
	if f.file == nil {
		return
	}
	logger = logger.With("file", "prices", "path", f.path)
	logWarnings := func() {
		for _, warning := range f.current.Load().Warnings() {
			logger.Warn("probable mistake in the price file", "what", warning)
		}
	}
	logWarnings()
	_ = f.file.Run(ctx, func(err error) { // always nil
		if err != nil {
			logger.Error("file reload failed; keeping the previous version", "err", err)
			return
		}
		logger.Info("file reloaded")
		logWarnings()
	})
}
