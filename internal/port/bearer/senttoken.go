package bearer

import "context"

// This file carries a client's bearer token from the HTTP and Redis ports to Guard.Sender.

type sentTokenKey struct{}

// WithSentToken returns ctx with the client's token. A connection may change *token between its requests.
func WithSentToken(ctx context.Context, token *string) context.Context {
	return context.WithValue(ctx, sentTokenKey{}, token)
}

// SentToken returns the token in ctx, or "".
func SentToken(ctx context.Context) string {
	if token, ok := ctx.Value(sentTokenKey{}).(*string); ok {
		return *token
	}
	return ""
}
