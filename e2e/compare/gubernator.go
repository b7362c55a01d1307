package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/noriahq/noria/e2e/internal/launch"
)

// gubernatorVersion is the version in the module gubernator.
const gubernatorVersion = "v2.4.0"

// gubernators is a set of Gubernator daemons, each in its own process, with a connection to each. They have a static
// list of peers and default settings.
type gubernators struct {
	nodes []*process
	conns []*grpc.ClientConn
}

// startGubernators starts n daemons.
func startGubernators(ctx context.Context, binary string, n int) (*gubernators, error) {
	addrs, err := launch.FreeAddrs(2 * n)
	if err != nil {
		return nil, err
	}
	g := &gubernators{}
	for i := range n {
		p, err := startProcess(binary, "-self", addrs[i], "-http", addrs[n+i], "-peers", strings.Join(addrs[:n], ","))
		if err != nil {
			g.end()
			return nil, err
		}
		g.nodes = append(g.nodes, p)
	}
	for i, p := range g.nodes {
		if _, err := p.find(ctx, "serving"); err != nil {
			g.end()
			return nil, err
		}
		conn, err := dialGubernator(addrs[i])
		if err != nil {
			g.end()
			return nil, err
		}
		g.conns = append(g.conns, conn)
	}
	return g, nil
}

// Behaviours of Gubernator that are measured.
const (
	batching = 0 // the default
	global   = 2 // each node decides by the last state that it received
)

// asker returns an asker for a behaviour. Its callers are spread over all daemons, and send one item in each unary gRPC
// call. It encodes the messages itself, because Gubernator's generated code is not compatible with newer versions of
// gRPC. This is faster than generated code by a fraction of a microsecond.
func (g *gubernators) asker(behaviour uint64) asker {
	return func(caller int, l limit) ask { return gubernatorAsk(g.conns[caller%len(g.conns)], alone(l), behaviour) }
}

func dialGubernator(addr string) (*grpc.ClientConn, error) {
	return grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.ForceCodecV2(kept{})))
}

// gubernatorAsk returns an ask function that sends an item for each rule in one call. Gubernator charges them separately.
func gubernatorAsk(conn *grpc.ClientConn, rules []rule, behaviour uint64) ask {
	return func(ctx context.Context, key string) (allowed bool, err error) {
		var request, response frames
		for _, r := range rules {
			request = append(request, gubernatorRequest(r.key(key), r.limit, behaviour)...) // concatenated messages merge their lists
		}
		if err := conn.Invoke(ctx, "/pb.gubernator.V1/GetRateLimits", request, &response); err != nil {
			return false, err
		}
		for range rules {
			if allowed, err = gubernatorAnswer(response); !allowed {
				return false, err
			}
			_, _, size := protowire.ConsumeField(response)
			response = response[size:]
		}
		return true, nil
	}
}

// gubernatorRequest encodes a GetRateLimitsReq with one RateLimitReq.
func gubernatorRequest(key string, l limit, behaviour uint64) []byte {
	item := make([]byte, 0, 80)
	item = protowire.AppendString(protowire.AppendTag(item, 1, protowire.BytesType), l.name)
	item = protowire.AppendString(protowire.AppendTag(item, 2, protowire.BytesType), key)
	for field, v := range []uint64{3: 1, 4: uint64(l.burst), 5: uint64(l.window().Milliseconds()), 6: 0, 7: behaviour} {
		if v != 0 {
			item = protowire.AppendVarint(protowire.AppendTag(item, protowire.Number(field), protowire.VarintType), v)
		}
	}
	return protowire.AppendBytes(protowire.AppendTag(make([]byte, 0, 96), 1, protowire.BytesType), item)
}

var errGubernator = errors.New("not a GetRateLimitsResp with one RateLimitResp")

// gubernatorAnswer decodes a GetRateLimitsResp with one RateLimitResp.
func gubernatorAnswer(answer []byte) (allowed bool, err error) {
	field, kind, n := protowire.ConsumeTag(answer)
	if n < 0 || field != 1 || kind != protowire.BytesType {
		return false, errGubernator
	}
	item, n := protowire.ConsumeBytes(answer[n:])
	if n < 0 {
		return false, errGubernator
	}
	var limit, over uint64
	for len(item) > 0 {
		field, kind, n := protowire.ConsumeTag(item)
		if n < 0 {
			return false, errGubernator
		}
		size := protowire.ConsumeFieldValue(field, kind, item[n:])
		if size < 0 {
			return false, errGubernator
		}
		switch value := item[n:]; {
		case field == 1 && kind == protowire.VarintType:
			over, _ = protowire.ConsumeVarint(value)
		case field == 2 && kind == protowire.VarintType:
			limit, _ = protowire.ConsumeVarint(value)
		case field == 5 && kind == protowire.BytesType:
			if text, _ := protowire.ConsumeString(value); text != "" {
				return false, fmt.Errorf("gubernator: %s", text)
			}
		}
		item = item[n+size:]
	}
	if limit == 0 {
		return false, errGubernator
	}
	return over == 0, nil
}

// pids returns the IDs of g's processes.
func (g *gubernators) pids() []int { return pidsOf(g.nodes) }

// end ends all daemons.
func (g *gubernators) end() {
	for _, c := range g.conns {
		_ = c.Close() // no requests are in flight
	}
	endAll(g.nodes)
}

// frames is an encoded message.
type frames []byte

// kept is a codec that sends and receives frames unchanged.
type kept struct{}

// Name implements encoding.CodecV2.
func (kept) Name() string { return "proto" }

// Marshal implements encoding.CodecV2.
func (kept) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(frames)
	if !ok {
		return nil, fmt.Errorf("message is a %T, want frames", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(f)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (kept) Unmarshal(data mem.BufferSlice, v any) error {
	to, ok := v.(*frames)
	if !ok {
		return fmt.Errorf("message is a %T, want *frames", v)
	}
	*to = data.Materialize()
	return nil
}
