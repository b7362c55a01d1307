// Package crash turns a panic in any goroutine of a node into the end of that node, and not of its process.
package crash

import (
	"context"
	"runtime/debug"
	"sync"
)

// A Handler gets the value of a recovered panic, and the stack of its goroutine. It must be safe for concurrent use.
type Handler func(value any, stack []byte)

type handlerKey struct{}

// With returns a context for which Catch calls h.
func With(ctx context.Context, h Handler) context.Context {
	return context.WithValue(ctx, handlerKey{}, h)
}

// Catch recovers a panic and passes it to the Handler of ctx. If ctx has none, the panic continues. The caller must defer
// Catch itself, and not a function that calls it.
func Catch(ctx context.Context) {
	h, ok := ctx.Value(handlerKey{}).(Handler)
	if !ok {
		return
	}
	if value := recover(); value != nil {
		h(value, debug.Stack())
	}
}

// Go is group.Go for a goroutine whose panic goes to the Handler of ctx.
func Go(ctx context.Context, group *sync.WaitGroup, f func()) {
	group.Go(func() {
		defer Catch(ctx)
		f()
	})
}
