package billing

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/watch"
)

// A priceFile has the prices in force. The zero value has none.
type priceFile struct {
	current atomic.Pointer[money.Prices] // a call keeps its value until it is settled
	path    string
	file    *watch.Files // nil if the policy has no prices
}

// open reads the file of prices that p names, if there is one.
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

// run reads the file again whenever it changes, until ctx ends. It returns at once if there is none.
func (f *priceFile) run(ctx context.Context, logger *slog.Logger) {
	if f.file == nil {
		return
	}
	logger = logger.With("file", "prices", "path", f.path)
	logDoubts := func() {
		for _, doubt := range f.current.Load().Doubts() {
			logger.Warn("probable mistake in the price file", "what", doubt)
		}
	}
	logDoubts()
	_ = f.file.Run(ctx, func(err error) { // it returns nil
		if err != nil {
			logger.Error("file reload failed; keeping the previous version", "err", err)
			return
		}
		logger.Info("file reloaded")
		logDoubts()
	})
}
