package xds

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	configpb "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/policy/strict"
)

// maxDepth is the maximum depth of nested descriptors.
const maxDepth = 64

// hashOf returns a nonzero, order-independent hash.
func hashOf(resources []*anypb.Any) uint64 {
	sums := make([][]byte, len(resources))
	for i, r := range resources {
		sum := sha256.Sum256(r.GetValue())
		sums[i] = sum[:]
	}
	slices.SortFunc(sums, bytes.Compare)
	sum := sha256.Sum256(bytes.Join(sums, nil))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// parseResources returns the possibly empty rules, or up to 20 joined errors that name resource and
// descriptor.
func parseResources(resources []*anypb.Any) (*descriptors.Rules, error) {
	var (
		t     tree
		files = make([]descriptors.File, len(resources))
	)
	for i, r := range resources {
		m := &configpb.RateLimitConfig{}
		if err := r.UnmarshalTo(m); err != nil {
			return nil, fmt.Errorf("resource %d of %d is not a RateLimitConfig: %w", i+1, len(resources), err)
		}
		files[i] = descriptors.File{Name: m.GetName(), Root: t.config(m)}
	}
	if t.deep {
		return nil, fmt.Errorf("descriptors are nested more than %d deep", maxDepth)
	}
	rules, err := descriptors.Parse(files...)
	if err != nil {
		return nil, t.locate(err)
	}
	return rules, nil
}

// A tree converts messages to nodes for package descriptors. Each node's Line holds its
// descriptor's 1-based number across all resources.
type tree struct {
	places []place // of all descriptors, in the order of their numbers
	deep   bool    // descriptors beyond maxDepth were left out
}

// A place is the position of a descriptor in the tree.
type place struct {
	parent int // number of the parent, 0 for none
	text   string
}

func (t *tree) config(m *configpb.RateLimitConfig) *strict.Node {
	n := mapping(0)
	addText(n, "domain", m.GetDomain())
	addField(n, "descriptors", t.level(m.GetDescriptors(), 0, 1))
	return n
}

func (t *tree) level(all []*configpb.RateLimitDescriptor, parent, depth int) *strict.Node {
	list := &strict.Node{Kind: strict.List, Line: parent}
	if depth > maxDepth && len(all) > 0 {
		t.deep = true
		return list
	}
	for _, d := range all {
		text := d.GetKey()
		if d.GetValue() != "" {
			text += "=" + d.GetValue()
		}
		t.places = append(t.places, place{parent, strict.Clip(text)})
		list.Items = append(list.Items, t.descriptor(d, len(t.places), depth))
	}
	return list
}

// descriptor converts d, whose number is at.
func (t *tree) descriptor(d *configpb.RateLimitDescriptor, at, depth int) *strict.Node {
	n := mapping(at)
	addText(n, "key", d.GetKey())
	if d.GetValue() != "" {
		addText(n, "value", d.GetValue())
	}
	addIfTrue(n, "shadow_mode", d.GetShadowMode())
	addIfTrue(n, "quota_mode", quotaMode(d))
	addIfTrue(n, "detailed_metric", d.GetDetailedMetric())
	if d.GetRateLimit() != nil {
		addField(n, "rate_limit", rateLimit(d.GetRateLimit(), at))
	}
	if len(d.GetDescriptors()) > 0 {
		addField(n, "descriptors", t.level(d.GetDescriptors(), at, depth+1))
	}
	return n
}

func rateLimit(p *configpb.RateLimitPolicy, at int) *strict.Node {
	n := mapping(at)
	if p.GetUnit() != configpb.RateLimitUnit_UNKNOWN {
		addText(n, "unit", unitName(p.GetUnit()))
	}
	addText(n, "requests_per_unit", strconv.FormatUint(uint64(p.GetRequestsPerUnit()), 10))
	addIfTrue(n, "unlimited", p.GetUnlimited())
	if p.GetName() != "" {
		addText(n, "name", p.GetName())
	}
	if len(p.GetReplaces()) > 0 {
		list := &strict.Node{Kind: strict.List, Line: at}
		for _, r := range p.GetReplaces() {
			one := mapping(at)
			addText(one, "name", r.GetName())
			list.Items = append(list.Items, one)
		}
		addField(n, "replaces", list)
	}
	return n
}

// unitName returns the name of u. The generated type has no names for the last three.
func unitName(u configpb.RateLimitUnit) string {
	if words := []string{"", "second", "minute", "hour", "day", "month", "year", "week"}; u > 0 && int(u) < len(words) {
		return words[u]
	}
	return strconv.Itoa(int(u))
}

const quotaModeField protowire.Number = 7

// quotaMode reports whether d has quota_mode. Envoy AI Gateway sends that field, but the generated type does not have
// it.
func quotaMode(d *configpb.RateLimitDescriptor) (on bool) {
	for b := []byte(d.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, kind, length := protowire.ConsumeField(b)
		if length < 0 {
			return on // impossible: the message was unmarshaled before
		}
		if number == quotaModeField && kind == protowire.VarintType {
			_, _, tag := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeVarint(b[tag:])
			on = protowire.DecodeBool(value)
		}
		b = b[length:]
	}
	return on
}

func mapping(at int) *strict.Node { return &strict.Node{Kind: strict.Mapping, Line: at} }

func addField(n *strict.Node, name string, value *strict.Node) {
	n.Fields = append(n.Fields, strict.Field{Name: name, Value: value, Line: n.Line})
}

func addText(n *strict.Node, name, text string) {
	addField(n, name, &strict.Node{Kind: strict.Scalar, Text: text, Line: n.Line})
}

func addIfTrue(n *strict.Node, name string, on bool) {
	if on {
		addText(n, name, "true")
	}
}

// locate replaces descriptor numbers in err with paths.
func (t *tree) locate(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var all []error
		for _, one := range joined.Unwrap() {
			all = append(all, t.locate(one))
		}
		return errors.Join(all...)
	}
	var parseErr *descriptors.Error
	if !errors.As(err, &parseErr) {
		return err
	}
	if where := t.path(parseErr.Line); where != "" {
		return fmt.Errorf("%s: %s: %w", strict.Clip(parseErr.File), where, parseErr.Err)
	}
	return fmt.Errorf("%s: %w", strict.Clip(parseErr.File), parseErr.Err)
}

func (t *tree) path(at int) string {
	var steps []string
	for ; at > 0 && at <= len(t.places); at = t.places[at-1].parent {
		steps = append(steps, t.places[at-1].text)
	}
	slices.Reverse(steps)
	return strings.Join(steps, " > ")
}
