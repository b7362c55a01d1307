package cluster_test

import (
	"context"
	"testing"
	"time"
)

// hurried returns a context whose deadline comes before the answer of a holder that is 260 ms away or more.
func hurried(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 560*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}
