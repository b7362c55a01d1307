package feedback

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
)

// SpentQuota is the Cause of feedback for an account whose quota or credit is spent. Such feedback is
// neither Rejected nor Failed, because waiting does not help.
const SpentQuota = "spent quota"

// A Decline is why an account has not run a call that another account might run.
type Decline uint8

// The reasons.
const (
	NotDeclined  Decline = iota
	NoAccess             // the credential is rejected
	Unpaid               // the credit or quota is spent
	NotAvailable         // the account lacks the model or a permission, unless the call is at fault
	Unexplained          // a 400, for which either the account or the call is at fault
	ForeignState         // the account says that it cannot read the call's state
	MaybeForeign         // Unexplained or a 404, for a call with state that another account may have issued
)

// A 400 fails over whatever its text says. These only save time: unpaid skips the wait for other
// evidence, and foreignState lets a call wait for an issuer that is down.
var (
	unpaid       = regexp.MustCompile(`(?i)credit balance|billing|usage limits|API_KEY_INVALID`)
	foreignState = regexp.MustCompile(`(?i)encrypt|decrypt|redacted_thinking|(?:response|item)[ _][^"]*not.found`)
)

// ReadDecline classifies the response to a model call, which may carry state of another account. Like
// ReadResponse, it may peek at the body.
func ReadDecline(res *http.Response, hasState bool) Decline {
	switch status := res.StatusCode; {
	case status == http.StatusUnauthorized:
		return NoAccess
	case status == http.StatusPaymentRequired, status == http.StatusTooManyRequests && isSpent(peekBody(res)):
		return Unpaid
	case status == http.StatusBadRequest, status == http.StatusNotFound && hasState:
		return readInvalid(peekBody(res), hasState)
	case status == http.StatusNotFound,
		status == http.StatusForbidden && !Read(status, res.Header, time.Now(), nil).Rejected: // a 403 may be a rate limit
		return NotAvailable
	}
	return NotDeclined
}

func readInvalid(body string, hasState bool) Decline {
	switch {
	case hasState && foreignState.MatchString(body):
		return ForeignState
	case unpaid.MatchString(body):
		return Unpaid
	case hasState:
		return MaybeForeign
	}
	return Unexplained
}

// IsForeign reports whether d may mean that another account has issued the call's state.
func (d Decline) IsForeign() bool { return d == ForeignState || d == MaybeForeign }

// isSpent reports whether the body of a 429 says that the account's quota is spent.
func isSpent(body string) bool {
	return dailyQuota.MatchString(body) || slices.ContainsFunc([]string{
		`"insufficient_quota"`, `"credit_balance_exhausted"`, `_spend_limit_exceeded"`, `_usage_limit_exceeded"`, // OpenAI
		`"enforced_spend_limit_reached"`, // Anthropic
	}, func(code string) bool { return strings.Contains(body, code) })
}
