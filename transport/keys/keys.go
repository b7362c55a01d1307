// Package keys lists and changes the keys that encrypt gossip, at all members of a cluster together.
//
// This package is for building servers. Applications use transport/noria.
//
// Any member can be asked to do so, and asks the others at their peer ports. All members install a new key before one
// of them uses it, and all use it before the old one is removed. So at any time all members can read each other's
// gossip. A step begins only when all members have confirmed the previous one.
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

// Bounds of a run.
const (
	stepWait = 5 * time.Second  // for the answer of a member to one step
	runWait  = time.Minute      // for all steps
	idle     = 30 * time.Second // a run has ended if a member has not heard of it for this long
	keySize  = 32               // bytes of a generated key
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

	// Members returns the members, including this node, and the IDs of those that are missing: dead, or cut off.
	Members func() (all []Member, missing []ring.Member)

	// Ask asks another member to do a step.
	Ask func(context.Context, Member, *peerpb.KeysRequest) (*peerpb.KeysResponse, error)

	// NeedsProof makes Answer refuse changes from senders that do not prove that they have a key of Keyring. It is
	// for nodes that do not authenticate each other by TLS. Old versions send no proof, so they can list keys but not
	// change them.
	NeedsProof bool
}

// A Service lists and changes keys. It is safe for concurrent use.
type Service struct {
	config Config

	mu   sync.Mutex
	run  string    // the run that this node takes part in, "" for none; guarded by mu
	last time.Time // time of the run's last step here; guarded by mu
}

// New returns a Service.
func New(c Config) *Service { return &Service{config: c} }

// Answer does a step at this node, for a run of another member. ctx is that of the member's gRPC request. Errors have
// a gRPC status.
func (s *Service) Answer(ctx context.Context, r *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	if s.config.NeedsProof && s.config.Keyring != nil && r.GetAction() != peerpb.KeysAction_KEYS_ACTION_LIST && !s.isProven(ctx, r) {
		return nil, status.Error(codes.PermissionDenied, "key changes require proof of a current gossip key, and the requesting member provided none; "+
			"use a member that runs the newest version, or start all nodes with --peer-ca, or this one with --gossip-keyring-open")
	}
	return s.apply(r)
}

// apply does the step r, whose sender is authorized.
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

// joinRun takes part in r's run, or returns an error if this node takes part in another run. The caller holds mu.
func (s *Service) joinRun(r *peerpb.KeysRequest) error {
	now := time.Now()
	free := s.run == "" || now.Sub(s.last) > idle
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

	// Force makes the change even if members are missing. An operator has to give them the new key by hand before
	// they can come back.
	Force bool `json:"force,omitempty"`
}

// A Result describes the keys of the members.
type Result struct {
	// Key is the ID of the key that was installed, used or removed; "" for list.
	Key string `json:"key,omitempty"`

	// Steps are the steps that were taken.
	Steps []Step `json:"steps,omitempty"`

	// Members are all members that were asked, in order of their IDs, with their keys after the last step.
	Members []MemberKeys `json:"members"`

	// Missing are the members that could not be asked.
	Missing []ring.Member `json:"missing,omitempty"`

	// Same reports whether all members have the same keys and use the same one.
	Same bool `json:"same"`

	// Error describes what went wrong; "" if nothing did.
	Error string `json:"error,omitempty"`
}

// A Step is one step that all members were asked to do.
type Step struct {
	Action    string `json:"action"`
	Key       string `json:"key"`
	Confirmed int    `json:"confirmed"` // number of members that confirmed it
	Members   int    `json:"members"`   // number of members asked
}

// MemberKeys are the keys of a member.
type MemberKeys struct {
	ID    ring.Member `json:"id"`
	Keys  []string    `json:"keys,omitempty"` // IDs; the first key is in use
	Error string      `json:"error,omitempty"`
}

// Do does r at all members. If it fails, the Result shows how far it got, and it is safe to call Do again. Errors
// wrap one of the errors above.
func (s *Service) Do(ctx context.Context, r Request) (Result, error) {
	if s.config.Keyring == nil {
		return Result{}, fmt.Errorf("%w: this node was started without --gossip-keyring", ErrNoKeys)
	}
	ctx, cancel := context.WithTimeout(ctx, runWait)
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

// execute takes the steps of q.
func (r *run) execute(ctx context.Context, q Request) error {
	steps, err := r.plan(q)
	if err != nil || len(steps) == 0 {
		return err
	}
	if len(r.result.Missing) > 0 && !q.Force {
		return fmt.Errorf("%w: %v missing: wait for them, or forget them with --force and install the new key on them manually", ErrMissing, r.result.Missing)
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

// plan returns the steps of q.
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
		if q.ID == "" || len(q.ID) > len(gossip.KeyID(nil)) { // it may be a key, which must not appear in answers and logs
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

// installKey installs key at all members.
func (r *run) installKey(ctx context.Context, key []byte) error {
	return r.step(ctx, "install", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_INSTALL, Key: key})
}

// useKey makes all members encrypt with the key with the given ID, which all must have.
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

// removeKey removes the key with the given ID from all members. None may use it.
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

// removeOthers removes all keys but the one with the given ID, which all must use.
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

// checkMembers returns an error if members joined or left since the run began, because a new one may have only the
// old keys.
func (r *run) checkMembers() error {
	now, _ := r.s.config.Members()
	slices.SortFunc(now, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	if !slices.EqualFunc(now, r.members, func(a, b Member) bool { return a.ID == b.ID }) {
		return fmt.Errorf("%w: membership changed during the operation; run it again", ErrMembers)
	}
	return nil
}

// listKeys records the keys of all members.
func (r *run) listKeys(ctx context.Context) error {
	return r.step(ctx, "list", &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_LIST})
}

// end ends the run at all members, even if ctx has ended. Members that it does not reach end the run when their idle
// timeout expires.
func (r *run) end(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepWait)
	defer cancel()
	r.askAll(ctx, &peerpb.KeysRequest{Action: peerpb.KeysAction_KEYS_ACTION_END})
}

// step asks all members to do q and records their keys afterwards. It fails unless all have done it.
func (r *run) step(ctx context.Context, action string, q *peerpb.KeysRequest) error {
	answers := r.askAll(ctx, q)
	var wrong []string
	busy := false
	r.result.Members = nil
	for i, a := range answers {
		m := MemberKeys{ID: r.members[i].ID, Keys: a.keys}
		if a.err != nil {
			m.Error = errorText(a.err)
			wrong = append(wrong, fmt.Sprintf("%s: %s", m.ID, m.Error))
			busy = busy || status.Code(a.err) == codes.Aborted
		}
		r.result.Members = append(r.result.Members, m)
	}
	r.result.Same = len(wrong) == 0 && sameKeys(r.result.Members)
	if q.GetAction() > peerpb.KeysAction_KEYS_ACTION_BEGIN {
		id := q.GetId()
		if id == "" {
			id = gossip.KeyID(q.GetKey())
		}
		r.result.Steps = append(r.result.Steps, Step{action, id, len(answers) - len(wrong), len(answers)})
	}
	switch {
	case busy:
		return fmt.Errorf("%w: %s; try again in %v", ErrBusy, strings.Join(wrong, "; "), idle)
	case len(wrong) > 0:
		return fmt.Errorf("%w: %s: %s; fix this and run it again", ErrMembers, action, strings.Join(wrong, "; "))
	}
	return nil
}

// sameKeys reports whether all members have the same keys and use the same one.
func sameKeys(all []MemberKeys) bool {
	for _, m := range all {
		a, b := slices.Sorted(slices.Values(all[0].Keys)), slices.Sorted(slices.Values(m.Keys))
		if !slices.Equal(a, b) || len(a) == 0 || m.Keys[0] != all[0].Keys[0] {
			return false
		}
	}
	return true
}

// An answer is the answer of one member.
type answer struct {
	keys []string
	err  error
}

// askAll asks all members to do q at the same time.
func (r *run) askAll(ctx context.Context, q *peerpb.KeysRequest) []answer {
	q.Run = r.name
	answers := make([]answer, len(r.members))
	var asked sync.WaitGroup
	for i, m := range r.members {
		asked.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, stepWait)
			defer cancel()
			a, err := r.ask(ctx, m, q)
			if err == nil && len(a.GetIds()) == 0 {
				err = errors.New("it reports no keys")
			}
			answers[i] = answer{a.GetIds(), err}
		})
	}
	asked.Wait()
	return answers
}

// ask asks m, which may be this node, to do q.
func (r *run) ask(ctx context.Context, m Member, q *peerpb.KeysRequest) (*peerpb.KeysResponse, error) {
	if m.ID == r.s.config.Self {
		return r.s.apply(q)
	}
	return r.s.config.Ask(r.s.withProof(ctx, m.ID, q), m, q)
}

// errorText returns the text of err, without the prefix of a gRPC status.
func errorText(err error) string {
	if s, ok := status.FromError(err); ok {
		return s.Message()
	}
	return err.Error()
}
