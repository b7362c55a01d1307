package feedback

import (
	"net/http"
	"strconv"
	"testing"
)

func TestEveryStatus(t *testing.T) {
	for status := range 1000 {
		c := OutcomeOfStatus(status)
		if isGood := status >= 100 && status < 400; (c == Served) != isGood {
			t.Errorf("status %d shows health: %t", status, c == Served)
		}
		if want := status < 100 || status >= 500 || status == http.StatusRequestTimeout; c.IsUnhealthy() != want {
			t.Errorf("status %d is unhealthy: %t", status, c.IsUnhealthy())
		}
		if got := c.MayRetry(Repeatability{AfterThrottle: true}); c.MayRetry(Repeatability{}) || got != (status == http.StatusTooManyRequests) {
			t.Errorf("a request that is not idempotent may be retried after %d: %t", status, got)
		}
		if got := c.MayRetry(Repeatability{Idempotent: true}); got != (c.IsUnhealthy() && status != 504 && status != 524 || c == Throttled) {
			t.Errorf("an idempotent request may be retried after %d: %t", status, got)
		}
	}
}

func TestGRPCErrorIsNoSuccess(t *testing.T) {
	for code := 1; code < 20; code++ {
		res := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Grpc-Status": {strconv.Itoa(code)}}}
		isServerFault := code == 2 || code == 13 || code == 14 || code == 15 || code > 16
		if c := OutcomeOf(new(http.Request), res, nil); c == Served || c.IsUnhealthy() != isServerFault {
			t.Errorf("code %d has class %d", code, c)
		}
	}
}
