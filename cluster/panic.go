package cluster

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/crash"
)

// After a panic the state of a node may be wrong, so the node ends like a process that crashes. It decides nothing more, sends
// and saves nothing, and closes its ports. The others continue with their replicas.
//
// For that, each goroutine of a node defers catch or crash.Catch. So does each method of Node that uses the core or a store,
// because its caller may recover a panic and go on, as net/http does.

// ErrPanicked is the error of Run after a panic in the node. The errors of later calls wrap both it and ErrNotReady.
var ErrPanicked = errors.New("node has ended after a panic")

// A panicError is the first panic of a node.
type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string   { return fmt.Sprintf("%v: %v", ErrPanicked, e.value) }
func (e *panicError) Unwrap() []error { return []error{ErrPanicked, ErrNotReady} }

// onPanic ends the node. It takes no lock, because the goroutine that has panicked may hold any.
func (d *driver) onPanic(value any, stack []byte) {
	if d.panicked.CompareAndSwap(nil, &panicError{value, stack}) {
		defer close(d.crashed)
	}
	d.view.Store(nil)
}

// catch recovers a panic and ends the node. The caller must defer catch itself, and not a function that calls it. After a panic
// in this or another goroutine, catch replaces an error in *err by that of the panic. err may be nil.
func (d *driver) catch(err *error) { d.onRecover(recover(), err) }

// onRecover is catch for a caller that has called recover itself. The first argument is the result of that call.
func (d *driver) onRecover(value any, err *error) {
	if value != nil {
		d.onPanic(value, debug.Stack())
	}
	if err != nil && (value != nil || *err != nil) {
		if first := d.panicked.Load(); first != nil {
			*err = first
		}
	}
}

// catchAnswers is catch for Node.Answer. No answer of a node that has panicked counts, so the askers look for the next holder.
func (d *driver) catchAnswers(asks []Ask) {
	if value := recover(); value != nil {
		d.onPanic(value, debug.Stack())
	}
	if d.panicked.Load() != nil {
		for i := range asks {
			asks[i].Answer = Answer{Status: NotHolder}
		}
	}
}

// catchChecks is catch for Node.CheckEach. After a panic all checks get its error.
func (n *Node) catchChecks(r *round, checks []*SingleCheck) {
	if value := recover(); value != nil {
		n.onPanic(value, debug.Stack())
		r.running.Wait()
	}
	if first := n.panicked.Load(); first != nil {
		for _, c := range checks {
			if c != nil {
				c.Decision, c.Err = bucket.Decision{}, first
			}
		}
	}
}

// unwindWait is how long Run waits for its goroutines after a panic. Some may wait forever for a lock or for the goroutine that
// has panicked.
const unwindWait = time.Second

// awaitTasks returns the result of the function wait, which returns when the goroutines of Run have ended. After a panic it
// ends them with the function stop, logs the stack, and returns the panic's error.
func (d *driver) awaitTasks(wait func() error, stop context.CancelFunc) error {
	var result error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		result = wait()
	}()
	select {
	case <-ended:
		if d.panicked.Load() == nil {
			return result
		}
		return d.logPanic()
	case <-d.crashed:
	}
	stop()
	err := d.logPanic()
	late := time.NewTimer(unwindWait)
	defer late.Stop()
	select {
	case <-ended:
	case <-late.C:
	}
	return err
}

// logPanic logs the node's panic with its stack, and returns its error.
func (d *driver) logPanic() error {
	first := d.panicked.Load()
	d.log.Error("the node ends after a panic", "err", fmt.Sprint(first.value), "stack", string(first.stack))
	return first
}

// catching returns a context for which package crash ends this node after a panic.
func (d *driver) catching(ctx context.Context) context.Context { return crash.With(ctx, d.onPanic) }
