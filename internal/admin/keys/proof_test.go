package keys_test

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/noriahq/noria/internal/admin/keys"
	"github.com/noriahq/noria/transport/peerpb"
)

// Without TLS, changes need a gossip key, but listing does not.
func TestUnsignedChangesAreRejected(t *testing.T) {
	f := newTestCluster(t, true, "a", "b")
	var (
		install *peerpb.KeysRequest // sent by a to b
		proven  metadata.MD
	)
	spy := keys.New(keys.Config{
		Keyring: f.rings["a"], Self: "a", Members: f.members,
		Ask: func(ctx context.Context, m keys.Member, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
			if r.GetAction() == peerpb.KeysAction_KEYS_ACTION_INSTALL {
				install = proto.CloneOf(r)
				proven, _ = metadata.FromOutgoingContext(ctx)
				return nil, errors.New("connection lost")
			}
			return f.send(ctx, m, r)
		},
	})
	if _, err := spy.Do(t.Context(), keys.Request{Action: "install"}); err == nil || install == nil {
		t.Fatalf("install: %v, want it interrupted at b", err)
	}

	to := func(id string, md metadata.MD, change func(*peerpb.KeysRequest)) codes.Code {
		r := proto.CloneOf(install)
		change(r)
		_, err := f.services[f.ids[map[string]int{"a": 0, "b": 1}[id]]].Answer(metadata.NewIncomingContext(t.Context(), md), r)
		return status.Code(err)
	}
	same := func(*peerpb.KeysRequest) {}
	for _, c := range []struct {
		name string
		got  codes.Code
		want codes.Code
	}{
		{"without a proof", to("b", nil, same), codes.PermissionDenied},
		{"with an empty one", to("b", metadata.Pairs("noria-keys-proof-bin", ""), same), codes.PermissionDenied},
		{"with two", to("b", metadata.Join(proven, proven), same), codes.PermissionDenied},
		{"with another key", to("b", proven, func(r *peerpb.KeysRequest) { r.Key = []byte("kkkkkkkkkkkkkkkk") }), codes.PermissionDenied},
		{
			"as another step", to("b", proven, func(r *peerpb.KeysRequest) {
				r.Action = peerpb.KeysAction_KEYS_ACTION_BEGIN
			}), codes.PermissionDenied,
		},
		{"to another member", to("a", proven, same), codes.PermissionDenied},
		{"a list", to("b", nil, func(r *peerpb.KeysRequest) { r.Action = peerpb.KeysAction_KEYS_ACTION_LIST }), codes.OK},
		{"as it was sent, when its run is over", to("b", proven, same), codes.Aborted},
	} {
		if c.got != c.want {
			t.Errorf("%s: %v, want %v", c.name, c.got, c.want)
		}
	}
	if got := f.rings["b"].IDs(); len(got) != 1 {
		t.Errorf("b has the keys %v, want the first one alone", got)
	}

	if result, err := f.services["b"].Do(t.Context(), keys.Request{Action: "rotate"}); err != nil || !result.Same {
		t.Fatalf("rotate: %+v, %v", result, err)
	}
	if got := to("b", proven, same); got != codes.PermissionDenied {
		t.Errorf("with a key that was removed: %v, want %v", got, codes.PermissionDenied)
	}
}
