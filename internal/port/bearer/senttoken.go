package bearer

import "context"

// This file carries a client's bearer token from the HTTP and Redis ports to bearer.Guard.Sender.

type key struct{}

// WithSentToken returns ctx with the client's token. A connection may change *token between its requests.
func WithSentToken(ctx context.Context, token *string) context.Context {
	return context.WithValue(ctx, key{}, token)
}

// SentToken returns the token in ctx, or "".
func SentToken(ctx context.Context) string {
	if token, ok := ctx.Value(key{}).(*string); ok {
		return *token
	}
	return ""
}
