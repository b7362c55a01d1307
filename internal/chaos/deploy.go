package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// deploy replaces all holders like a default Kubernetes Deployment: maxSurge is 25% rounded up, and
// maxUnavailable 25% rounded down. A leaving node counts as gone, and waves do not wait for
// convergence. r.stepMu must be held.
func (r *runner) deploy(ctx context.Context) error {
	old := slices.DeleteFunc(slices.Clone(r.up), r.plan.isGateway)
	fresh := r.plan.freeNames(r.up, len(old))
	fault := r.beginFault(Deploy, "")
	r.updateFault(fault, func(f *Fault) {
		f.Note = fmt.Sprintf("%s replaced by %s", strings.Join(old, ", "), strings.Join(fresh, ", "))
	})
	surge, missing := (len(old)+3)/4, len(old)/4
	leaves := &leaveGroup{runner: r}
	var err error
	for ready := 0; ready < len(fresh) && err == nil; {
		leaves.begin(ctx, old[leaves.begun:min(ready+missing, len(old))])
		wave := fresh[ready:min(ready+surge+missing, len(fresh))]
		err = r.startTogether(ctx, wave)
		ready += len(wave)
	}
	if err == nil {
		leaves.begin(ctx, old[leaves.begun:])
	}
	err = errors.Join(err, leaves.wait())
	r.finishFault(fault, err)
	return err
}

// startTogether starts nodes concurrently and waits until they are ready. r.stepMu must be held.
func (r *runner) startTogether(ctx context.Context, nodes []string) error {
	starting, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	errs := make([]error, len(nodes))
	var g sync.WaitGroup
	for i, node := range nodes {
		g.Go(func() {
			if errs[i] = r.fleet.Start(starting, node); errs[i] == nil {
				r.balancer.enable(node)
			}
		})
	}
	g.Wait()
	for i, node := range nodes {
		if errs[i] == nil {
			r.up = append(r.up, node)
		} else if ctx.Err() == nil {
			r.nodeFailures = append(r.nodeFailures, fmt.Sprintf("%s did not start: %v", node, errs[i]))
		}
	}
	return errors.Join(errs...)
}

// A leaveGroup tracks the nodes that leave during a deployment. Its methods need stepMu.
type leaveGroup struct {
	*runner
	begun int // number of nodes
	group sync.WaitGroup

	errsMu sync.Mutex
	errs   []error // guarded by errsMu
}

// begin makes nodes leave, and does not wait for them.
func (l *leaveGroup) begin(ctx context.Context, nodes []string) {
	l.begun += len(nodes)
	l.up = slices.DeleteFunc(l.up, func(n string) bool { return slices.Contains(nodes, n) })
	for _, node := range nodes {
		l.group.Go(func() {
			l.drainNode(ctx, node)
			if err := l.signalNode(ctx, Leave, node); err != nil {
				l.errsMu.Lock()
				defer l.errsMu.Unlock()
				l.errs = append(l.errs, fmt.Errorf("leave of %s: %w", node, err))
			}
		})
	}
}

// wait blocks until all nodes have left, and returns the first error. A failed leave is a violation.
func (l *leaveGroup) wait() error {
	l.group.Wait()
	for _, err := range l.errs {
		l.nodeFailures = append(l.nodeFailures, err.Error())
	}
	return cmp.Or(l.errs...)
}

// freeNames returns the first unused non-gateway names.
func (p Plan) freeNames(taken []string, count int) (names []string) {
	for i := 0; len(names) < count; i++ {
		if n := nodeName(i); !slices.Contains(taken, n) && !p.isGateway(n) {
			names = append(names, n)
		}
	}
	return names
}
