// Package keys lists and rotates gossip encryption keys across a cluster.
//
// Any member can coordinate a change over the peer ports. All members install a key before any uses
// it, and all use it before the old one is removed, so gossip always stays readable. Each step
// waits for all to confirm the previous one.
package keys

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// Errors of Do.
var (
	ErrRequest = errors.New("invalid keyring request")      // the request is not valid
	ErrNoKeys  = errors.New("gossip is not encrypted")      // at this node
	ErrMissing = errors.New("some members are unreachable") // some members are missing, and Force is not set
	ErrBusy    = errors.New("another key change is in progress")
	ErrMembers = errors.New("some members did not apply the change") // Result has the state of each member
)

// Bounds of a run, which is one call of Do.
const (
	stepTimeout = 5 * time.Second  // per member and step
	runTimeout  = time.Minute      // for all steps
	idleTimeout = 30 * time.Second // after which a member abandons a run
	keySize     = 32               // bytes of a generated key
)

// A Member is a member of the cluster with its address.
type Member struct {
	ID   ring.Member
	Peer string // address at which other members reach it
}

// Config configures a Service. All fields but Keyring are required.
type Config struct {
	// Keyring has the keys of this node. It is nil if its gossip is not encrypted.
	Keyring *gossip.Keyring

	// Self is the ID of this node.
	Self ring.Member

	// Members returns all members, including this node, and the IDs of dead or partitioned ones.
	Members func() (all []Member, missing []ring.Member)

	// Ask sends a step to another member.
	Ask func(context.Context, Member, *peerpb.KeysRequest) (*peerpb.KeysResponse, error)

	// NeedsProof makes Answer reject changes not signed with a key of Keyring, for clusters without
	// mutual TLS.
	NeedsProof bool
}

// A Service lists and changes keys. It is safe for concurrent use.
type Service struct {
	config Config

	mu   sync.Mutex
	run  string    // the current run, or ""; guarded by mu
	last time.Time // time of the run's last step here; guarded by mu
}

// New returns a Service.
func New(c Config) *Service { return &Service{config: c} }

// Answer handles a step from another member. ctx is the gRPC request's, and errors have a gRPC status.
func (s *Service) Answer(ctx context.Context, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	if s.config.NeedsProof && s.config.Keyring != nil && r.GetAction() != peerpb.KeysAction_KEYS_ACTION_LIST && !s.isProven(ctx, r) {
		return nil, status.Error(codes.PermissionDenied,
			"key changes require proof of a current gossip key, and the requesting member provided none; "+
				"give it one of this node's keys, or start all nodes with --peer-ca")
	}
	return s.apply(r)
}

// apply executes an authorized step.
func (s *Service) apply(r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	k := s.config.Keyring
	if k == nil {
		return nil, status.Error(codes.Unimplemented, "it has no gossip keys: it was started without --gossip-keyring")
	}
	if len(r.GetRun()) > 64 {
		return nil, status.Error(codes.InvalidArgument, "the run name is too long")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.joinRun(r); err != nil {
		return nil, err
	}
	var err error
	switch r.GetAction() {
	case peerpb.KeysAction_KEYS_ACTION_INSTALL:
		err = k.Install(r.GetKey())
	case peerpb.KeysAction_KEYS_ACTION_USE:
		err = k.Use(r.GetId())
	case peerpb.KeysAction_KEYS_ACTION_REMOVE:
		err = k.Remove(r.GetId())
	default: // no change of keys
	}
	switch {
	case errors.Is(err, gossip.ErrKey):
		return nil, status.Error(codes.InvalidArgument, err.Error())
	case err != nil:
		return nil, status.Errorf(codes.Internal, "its keys cannot be written: %v", err)
	}
	return &peerpb.KeysResponse{Ids: k.IDs()}, nil
}

// joinRun fails if another run is in progress. The caller holds mu.
func (s *Service) joinRun(r *peerpb.KeysRequest) error {
	now := time.Now()
	free := s.run == "" || now.Sub(s.last) > idleTimeout
	switch r.GetAction() {
	case peerpb.KeysAction_KEYS_ACTION_LIST:
		return nil
	case peerpb.KeysAction_KEYS_ACTION_END:
		if s.run == r.GetRun() {
			s.run = ""
		}
		return nil
	case peerpb.KeysAction_KEYS_ACTION_BEGIN:
		if free {
			s.run = r.GetRun()
		}
	default: // only valid within the current run
	}
	if s.run != r.GetRun() || s.run == "" {
		return status.Error(codes.Aborted, "another run is changing its keys, or has aborted this one")
	}
	s.last = now
	return nil
}

// A Request describes a change to the keys of all members.
type Request struct {
	// Action is list, install, use, remove or rotate.
	Action string `json:"action"`

	// Key is the key to install, in base64.
	Key string `json:"key,omitempty"`

	// ID is the ID of the key to use or to remove.
	ID string `json:"id,omitempty"`

	// Force proceeds despite missing members, which need the new key installed manually before they
	// can rejoin.
	Force bool `json:"force,omitempty"`
}

// A Result describes the keys of the members.
type Result struct {
	// Key is the ID of the key that was installed, used or removed; "" for list.
	Key string `json:"key,omitempty"`

	// Steps are the steps that were taken.
	Steps []Step `json:"steps,omitempty"`

	// Members are the contacted members, sorted by ID, with their final keys.
	Members []MemberKeys `json:"members"`

	// Missing are the unreachable members.
	Missing []ring.Member `json:"missing,omitempty"`

	// Same reports whether all members have the same keys and use the same one.
	Same bool `json:"same"`

	// Error describes what went wrong; "" if nothing did.
	Error string `json:"error,omitempty"`
}

// A Step is one action sent to all members.
type Step struct {
	Action    string `json:"action"`
	Key       string `json:"key"`
	Confirmed int    `json:"confirmed"` // number of members that confirmed it
	Members   int    `json:"members"`   // number of members contacted
}

// MemberKeys are the keys of a member.
type MemberKeys struct {
	ID    ring.Member `json:"id"`
	Keys  []string    `json:"keys,omitempty"` // IDs; the first key is in use
	Error string      `json:"error,omitempty"`
}

// Do applies r on all members. On failure, the Result shows its progress, and retrying is safe.
// Errors wrap one of this package's errors.
func (s *Service) Do(ctx context.Context, r Request) (Result, error) {
	if s.config.Keyring == nil {
		return Result{}, fmt.Errorf("%w: this node was started without --gossip-keyring", ErrNoKeys)
	}
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	members, missing := s.config.Members()
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	if len(members) == 0 {
		return Result{}, fmt.Errorf("%w: this node has not joined yet", ErrMissing)
	}
	run := &run{s: s, name: rand.Text(), members: members, result: Result{Missing: missing}}
	err := run.execute(ctx, r)
	listErr := run.listKeys(ctx)
	if err == nil {
		err = listErr
	}
	if err != nil {
		run.result.Error = err.Error()
	}
	return run.result, err
}

// A run is one call of Do.
type run struct {
	s       *Service
	name    string
	members []Member
	result  Result
}

func (r *run) execute(ctx context.Context, q Request) error {
	steps, err := r.plan(q)
	if err != nil || len(steps) == 0 {
		return err
	}
	if len(r.result.Missing) > 0 && !q.Force {
		return fmt.Errorf("%w: %v missing: wait for them, or forget them with --force and install the new key on them manually",
			ErrMissing, r.result.Missing)
	}
	if err := r.step(ctx, "begin", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_BEGIN}); err != nil {
		r.end(ctx)
		return err
	}
	defer r.end(ctx)
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) plan(q Request) ([]func(context.Context) error, error) {
	switch q.Action {
	case "list":
		return nil, nil
	case "install", "rotate":
		key := make([]byte, keySize)
		_, _ = rand.Read(key) // never fails
		if q.Key != "" {
			var err error
			if key, err = gossip.ParseKey(q.Key); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrRequest, err)
			}
		}
		id := gossip.KeyID(key)
		r.result.Key = id
		install := func(ctx context.Context) error { return r.installKey(ctx, key) }
		if q.Action == "install" {
			return []func(context.Context) error{install}, nil
		}
		return []func(context.Context) error{
			install,
			func(ctx context.Context) error { return r.useKey(ctx, id) },
			func(ctx context.Context) error { return r.removeOthers(ctx, id) },
		}, nil
	case "use", "remove":
		if q.ID == "" || len(q.ID) > len(gossip.KeyID(nil)) { // it may be a key, which must not appear in responses or logs
			return nil, fmt.Errorf("%w: %s requires a key id: 16 hexadecimal digits, as shown by list", ErrRequest, q.Action)
		}
		r.result.Key = q.ID
		do := r.useKey
		if q.Action == "remove" {
			do = r.removeKey
		}
		return []func(context.Context) error{func(ctx context.Context) error { return do(ctx, q.ID) }}, nil
	}
	return nil, fmt.Errorf("%w: action %.20q, expected list, install, use, remove or rotate", ErrRequest, q.Action)
}

func (r *run) installKey(ctx context.Context, key []byte) error {
	return r.step(ctx, "install", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_INSTALL, Key: key})
}

// useKey switches all members to a key that all must have.
func (r *run) useKey(ctx context.Context, id string) error {
	if err := r.listKeys(ctx); err != nil {
		return err
	}
	for _, m := range r.result.Members {
		if !slices.Contains(m.Keys, id) {
			return fmt.Errorf("%w: %s has no key %.16q: install it first", ErrRequest, m.ID, id)
		}
	}
	return r.step(ctx, "use", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_USE, Id: id})
}

// removeKey removes a key that no member may be using.
func (r *run) removeKey(ctx context.Context, id string) error {
	if err := r.listKeys(ctx); err != nil {
		return err
	}
	if err := r.checkMembers(); err != nil {
		return err
	}
	known := false
	for _, m := range r.result.Members {
		if m.Keys[0] == id {
			return fmt.Errorf("%w: %s is using key %s: switch to another key first", ErrRequest, m.ID, id)
		}
		known = known || slices.Contains(m.Keys, id)
	}
	if !known {
		return fmt.Errorf("%w: no member has key %.16q", ErrRequest, id)
	}
	return r.step(ctx, "remove", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_REMOVE, Id: id})
}

// removeOthers removes all keys but id, which all must be using.
func (r *run) removeOthers(ctx context.Context, id string) error {
	if err := r.listKeys(ctx); err != nil {
		return err
	}
	if err := r.checkMembers(); err != nil {
		return err
	}
	others := map[string]bool{}
	for _, m := range r.result.Members {
		if m.Keys[0] != id {
			return fmt.Errorf("%w: %s is using key %s instead of %s", ErrMembers, m.ID, m.Keys[0], id)
		}
		for _, k := range m.Keys[1:] {
			others[k] = true
		}
	}
	for _, old := range slices.Sorted(maps.Keys(others)) {
		if err := r.step(ctx, "remove", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_REMOVE, Id: old}); err != nil {
			return err
		}
	}
	return nil
}

// checkMembers fails if membership changed during the run, because a new member may have only old keys.
func (r *run) checkMembers() error {
	now, _ := r.s.config.Members()
	slices.SortFunc(now, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	if !slices.EqualFunc(now, r.members, func(a, b Member) bool { return a.ID == b.ID }) {
		return fmt.Errorf("%w: membership changed during the operation; run it again", ErrMembers)
	}
	return nil
}

func (r *run) listKeys(ctx context.Context) error {
	return r.step(ctx, "list", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_LIST})
}

// end ends the run on all members, even if ctx has ended. Unreachable ones time out.
func (r *run) end(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	r.broadcast(ctx, &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_END})
}

// step broadcasts q and records the resulting keys. It fails unless all members succeed.
func (r *run) step(ctx context.Context, action string, q *peerpb.KeysRequest) error {
	responses := r.broadcast(ctx, q)
	var failures []string
	busy := false
	r.result.Members = nil
	for i, a := range responses {
		m := MemberKeys{ID: r.members[i].ID, Keys: a.keys}
		if a.err != nil {
			m.Error = errorText(a.err)
			failures = append(failures, fmt.Sprintf("%s: %s", m.ID, m.Error))
			busy = busy || status.Code(a.err) == codes.Aborted
		}
		r.result.Members = append(r.result.Members, m)
	}
	r.result.Same = len(failures) == 0 && sameKeys(r.result.Members)
	if q.GetAction() > peerpb.KeysAction_KEYS_ACTION_BEGIN {
		id := q.GetId()
		if id == "" {
			id = gossip.KeyID(q.GetKey())
		}
		r.result.Steps = append(r.result.Steps, Step{action, id, len(responses) - len(failures), len(responses)})
	}
	switch {
	case busy:
		return fmt.Errorf("%w: %s; try again in %v", ErrBusy, strings.Join(failures, "; "), idleTimeout)
	case len(failures) > 0:
		return fmt.Errorf("%w: %s: %s; fix this and run it again", ErrMembers, action, strings.Join(failures, "; "))
	}
	return nil
}

func sameKeys(all []MemberKeys) bool {
	for _, m := range all {
		a, b := slices.Sorted(slices.Values(all[0].Keys)), slices.Sorted(slices.Values(m.Keys))
		if !slices.Equal(a, b) || len(a) == 0 || m.Keys[0] != all[0].Keys[0] {
			return false
		}
	}
	return true
}

type memberResponse struct {
	keys []string
	err  error
}

func (r *run) broadcast(ctx context.Context, q *peerpb.KeysRequest) []memberResponse {
	q.Run = r.name
	responses := make([]memberResponse, len(r.members))
	var wg sync.WaitGroup
	for i, m := range r.members {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, stepTimeout)
			defer cancel()
			a, err := r.send(ctx, m, q)
			if err == nil && len(a.GetIds()) == 0 {
				err = errors.New("it reports no keys")
			}
			responses[i] = memberResponse{a.GetIds(), err}
		})
	}
	wg.Wait()
	return responses
}

func (r *run) send(ctx context.Context, m Member, q *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	if m.ID == r.s.config.Self {
		return r.s.apply(q)
	}
	return r.s.config.Ask(r.s.withProof(ctx, m.ID, q), m, q)
}

// errorText strips the gRPC status prefix.
func errorText(err error) string {
	if s, ok := status.FromError(err); ok {
		return s.Message()
	}
	return err.Error()
}
