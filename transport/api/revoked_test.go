package api

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/testkit/grpctest"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// After revocation the server responds to requests already read, then ends the stream. A
// long-delayed response does not keep it open.
func TestStreamOfRemovedToken(t *testing.T) {
	for _, held := range []bool{false, true} {
		t.Run(fmt.Sprintf("held %v", held), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const stolen, other = "stolen-0123456789abcdef", "other-0123456789abcdef"
				path := filepath.Join(t.TempDir(), "tokens")
				write := func(text string) {
					if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				write("a " + stolen + "\nb " + other)
				tokens, err := bearer.New(path, nil)
				if err != nil {
					t.Fatal(err)
				}
				go func() { _ = tokens.Run(t.Context()) }()
				s := NewGRPC(newFake(t), Config{}, bearer.Guard{Tokens: tokens}.ServerOptions()...)
				conn := grpctest.Dial(t, s)
				stream, err := pb.NewNoriaClient(conn).StreamChecks(metadata.AppendToOutgoingContext(t.Context(),
					"authorization", "Bearer "+stolen))
				if err != nil {
					t.Fatal(err)
				}
				checks := 1
				if held {
					checks = 2 // the second response is delayed by 20s
				}
				for i := range checks {
					if err := stream.Send(&pb.StreamChecksRequest{
						Sequence: uint64(i + 1), Checks: []*pb.CheckRequest{{Key: "k", Limit: "3/m burst 1 queue 1"}},
					}); err != nil {
						t.Fatal(err)
					}
				}
				if m, err := stream.Recv(); err != nil || !m.GetDecision().GetAllowed() {
					t.Fatalf("the first response is %v, %v", m, err)
				}
				began := time.Now()
				write("b " + other)
				_, err = stream.Recv()
				if took := time.Since(began); status.Code(err) != codes.Unauthenticated || took > 10*time.Second {
					t.Errorf("the stream ended with %v after %v, want UNAUTHENTICATED within 10s", err, took)
				}
				if undecided := len(stream.Trailer().Get(restUndecided)) > 0; undecided == held {
					t.Errorf("RestUndecided is set: %v, with a delayed response: %v", undecided, held)
				}
			})
		})
	}
}
