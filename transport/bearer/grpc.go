package bearer

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// ServerOptions returns options with which a gRPC server admits only calls that g admits. The server also admits all calls of
// the methods given as arguments, such as /grpc.health.v1.Health/Check. It ignores g.Open, g.Basic, g.Readers and
// g.Refuse. A stream ends with the status UNAUTHENTICATED within seconds after its token was removed; see Revoked.
func (g Guard) ServerOptions(open ...string) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if err := g.admit(ctx, info.FullMethod, open); err != nil {
				return nil, err
			}
			return next(ctx, req)
		}),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return g.serveStream(stream, info.FullMethod, open, func(s grpc.ServerStream) error { return next(srv, s) })
		}),
	}
}

// admit returns an error if g does not admit a call.
func (g Guard) admit(ctx context.Context, method string, open []string) error {
	if slices.Contains(open, method) || g.Certificates && hasCertificate(ctx) {
		return nil
	}
	shown := fromMetadata(ctx)
	if _, ok := g.Tokens.Name(shown); ok {
		return nil
	}
	if _, ok := g.Admin.Name(shown); ok {
		return nil
	}
	switch err := g.refusal(shown); {
	case errors.Is(err, errNoToken):
		return status.Error(codes.Unauthenticated, "no token: send the metadata authorization: Bearer TOKEN, or x-noria-token: TOKEN")
	case errors.Is(err, errReadOnly):
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return status.Error(codes.Unauthenticated, "unknown token")
}

// hasCertificate reports whether the caller has a client certificate that the server has verified.
func hasCertificate(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	return ok && len(info.State.VerifiedChains) > 0
}

// fromMetadata returns the token of a call, or "" if it has none.
func fromMetadata(ctx context.Context) string {
	in, _ := metadata.FromIncomingContext(ctx)
	if token := in.Get("x-noria-token"); len(token) == 1 {
		return token[0]
	}
	if value := in.Get("authorization"); len(value) == 1 {
		return fromAuthorization(value[0])
	}
	return ""
}

// Credentials adds a token to every call of a client.
type Credentials struct {
	// Token is the token.
	Token string

	// Plain sends the token over connections without TLS too, where others can read it.
	Plain bool
}

var _ credentials.PerRPCCredentials = Credentials{}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (c Credentials) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + c.Token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (c Credentials) RequireTransportSecurity() bool { return !c.Plain }
