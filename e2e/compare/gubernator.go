package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// gubernatorVersion is the version in the module gubernator.
const gubernatorVersion = "v2.4.0"

// startGubernators runs n daemons with static peers and TLS, and returns their addresses.
func (c *comparison) startGubernators(ctx context.Context, binary, cert string, n int) (addrs []string, nodes []*process, err error) {
	if addrs, err = launch.FreeAddrs(2 * n); err != nil {
		return nil, nil, err
	}
	for i := range n {
		p, err := c.start(nil, binary, "-self", addrs[i], "-http", addrs[n+i], "-peers", strings.Join(addrs[:n], ","), "-cert", cert)
		if err != nil {
			return nil, nil, err
		}
		nodes = append(nodes, p)
	}
	for _, p := range nodes {
		if _, err := p.find(ctx, "serving"); err != nil {
			return nil, nil, err
		}
	}
	return addrs[:n], nodes, nil
}

// dialGubernator returns a connection for messages that are encoded by hand, because Gubernator's
// generated code needs an older gRPC.
func dialGubernator(addr, cert string) (*grpc.ClientConn, error) {
	config, err := clientTLS(cert)
	if err != nil {
		return nil, err
	}
	return grpc.NewClient(addr, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(rawCodec{})))
}

// gubernatorCheck sends one item per rule. Gubernator charges them separately.
func gubernatorCheck(conn *grpc.ClientConn, rules []rule) checkFunc {
	return func(ctx context.Context, key string) (allowed bool, err error) {
		var request, response frames
		for _, r := range rules {
			request = append(request, gubernatorRequest(r.key(key), r.limit)...) // concatenated messages merge their lists
		}
		if err := conn.Invoke(ctx, "/pb.gubernator.V1/GetRateLimits", request, &response); err != nil {
			return false, err
		}
		for range rules {
			if allowed, err = parseGubernatorResponse(response); !allowed {
				return false, err
			}
			_, _, size := protowire.ConsumeField(response)
			response = response[size:]
		}
		return true, nil
	}
}

// gubernatorRequest encodes a GetRateLimitsReq with one RateLimitReq.
func gubernatorRequest(key string, l limit) []byte {
	item := make([]byte, 0, 80)
	item = protowire.AppendString(protowire.AppendTag(item, 1, protowire.BytesType), l.name)
	item = protowire.AppendString(protowire.AppendTag(item, 2, protowire.BytesType), key)
	for field, v := range []uint64{3: 1, 4: uint64(l.burst), 5: uint64(l.window().Milliseconds())} {
		if v != 0 {
			item = protowire.AppendVarint(protowire.AppendTag(item, protowire.Number(field), protowire.VarintType), v)
		}
	}
	return protowire.AppendBytes(protowire.AppendTag(make([]byte, 0, 96), 1, protowire.BytesType), item)
}

var errGubernator = errors.New("not a GetRateLimitsResp with one RateLimitResp")

// parseGubernatorResponse decodes a GetRateLimitsResp with one RateLimitResp.
func parseGubernatorResponse(resp []byte) (allowed bool, err error) {
	field, kind, n := protowire.ConsumeTag(resp)
	if n < 0 || field != 1 || kind != protowire.BytesType {
		return false, errGubernator
	}
	item, n := protowire.ConsumeBytes(resp[n:])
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

// frames is an encoded message.
type frames []byte

// rawCodec passes frames through unchanged.
type rawCodec struct{}

// Name implements encoding.CodecV2.
func (rawCodec) Name() string { return "proto" }

// Marshal implements encoding.CodecV2.
func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(frames)
	if !ok {
		return nil, fmt.Errorf("message is a %T, want frames", v)
	}
	return mem.BufferSlice{mem.SliceBuffer(f)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	to, ok := v.(*frames)
	if !ok {
		return fmt.Errorf("message is a %T, want *frames", v)
	}
	*to = data.Materialize()
	return nil
}
