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

// ServerOptions returns gRPC options that enforce g on all but the open methods, such as
// /grpc.health.v1.Health/Check. It ignores g.Open, g.Basic, g.Readers and g.Refuse. A stream ends
// with UNAUTHENTICATED within seconds of its token's removal; see Revoked.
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

func (g Guard) admit(ctx context.Context, method string, open []string) error {
	if slices.Contains(open, method) || g.Certificates && hasVerifiedCert(ctx) {
		return nil
	}
	presented := fromMetadata(ctx)
	if _, ok := g.Tokens.Name(presented); ok {
		return nil
	}
	if _, ok := g.Admin.Name(presented); ok {
		return nil
	}
	switch err := g.reject(presented); {
	case errors.Is(err, errNoToken):
		return status.Error(codes.Unauthenticated, "no token: send the metadata authorization: Bearer TOKEN, or x-noria-token: TOKEN")
	case errors.Is(err, errReadOnly):
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return status.Error(codes.Unauthenticated, "unknown token")
}

func hasVerifiedCert(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	return ok && len(info.State.VerifiedChains) > 0
}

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

	// Plain allows sending the token in cleartext, without TLS.
	Plain bool
}

var _ credentials.PerRPCCredentials = Credentials{}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (c Credentials) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + c.Token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (c Credentials) RequireTransportSecurity() bool { return !c.Plain }
