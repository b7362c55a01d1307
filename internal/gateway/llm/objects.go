package llm

import (
	"path"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

// Work describes what a call started on an object that outlives it, such as a background response,
// run or agent session.
type Work struct {
	// ID is the object in the response, and Parent another in the request path. One may be empty.
	ID, Parent string

	// IsNew reports whether the call created ID, rather than naming it in the path.
	IsNew bool

	// IsTotal reports whether the usage is ID's running total, which earlier calls may have partly paid.
	IsTotal bool

	// IsOver reports that the call's own usage is all there is to charge so far, so the objects
	// need not be recorded.
	IsOver bool
}

// A Sighting is a stored object's usage, reported in response to a request that starts no work.
type Sighting struct {
	// ID identifies the object. Empty means one in the request path.
	ID string

	Model  string // from the response, or empty
	Region string // as in Result
	Counts money.Counts

	// Step is 0 if Counts is a running total, and otherwise numbers the steps in the response.
	Step int

	// IsFinal reports that no work on the object is in progress.
	IsFinal bool

	// IsAlone reports that the object is the whole response, not part of a list or stream.
	IsAlone bool
}

const maxSegments = 8

// Segments returns the trailing segments of p that may be object IDs, last first. It splits off a
// method, as in /jobs/ID:cancel.
func Segments(p string) []string {
	all := strings.FieldsFunc(path.Clean(p), func(r rune) bool { return r == '/' })
	all = all[max(len(all)-maxSegments, 0):]
	slices.Reverse(all)
	if len(all) > 0 {
		if i := strings.LastIndexByte(all[0], ':'); i > 0 {
			all = slices.Insert(all[1:], 0, all[0][i+1:], all[0][:i])
		}
	}
	return all
}

// parentIn returns the last collection member in a POST's path, as in /sessions/ID/events, or "".
// It must contain a digit unless it is the second-to-last segment.
func parentIn(segments []string) string {
	for i := 0; i+1 < len(segments); i++ {
		switch id, collection := segments[i], strings.ToLower(segments[i+1]); collection {
		case "models", "deployments", "engines", "endpoints", "publishers", "locations", "projects", "accounts", "organizations":
			return "" // neither these nor their ancestors have usage
		default:
			isVersion := len(id) > 1 && id[0] == 'v' && id[1] >= '0' && id[1] <= '9'
			if strings.HasSuffix(collection, "s") && !isVersion && (i == 1 || strings.ContainsAny(id, "0123456789")) {
				return id
			}
		}
	}
	return ""
}

// An objectTracker collects what a response shows about stored objects. Read-only methods accept nil.
type objectTracker struct {
	segments []string // of the request's path
	isPost   bool

	id      string // of the response's main object
	innerID string // of the last object directly inside it
	rank    int    // confidence in id
	isOther bool   // id came from a field such as agent_id
	isFixed bool   // an earlier event had an ID, so only one in the path replaces it
	status  workStatus

	sightings []Sighting // at most maxReports
	steps     int
}

// rankInPath ranks an ID that is a path segment.
const rankInPath = 4

func (s *objectTracker) isInPath(id []byte) bool {
	return slices.ContainsFunc(s.segments, func(segment string) bool { return segment == string(id) })
}

// onObjectEnd reads the IDs and status of f's innermost object.
func (s *objectTracker) onObjectEnd(f *finder) {
	level := len(f.objects)
	o := &f.objects[level-1]
	if level > 2 || o.inArray {
		return
	}
	if o.status != statusUnknown {
		s.status = o.status
	}
	if level == 2 && !s.isFixed && o.id != (span{}) {
		s.innerID = f.label(o.id)
	}
	for i, label := range [...]span{o.id, o.otherID} {
		id, quality := f.labels[label.begin:label.end], (4-level)*(1-i)+(2-level)*i // id, then id one level down, then another ID
		if len(id) == 0 || s.rank == rankInPath {
			continue
		}
		if s.isInPath(id) && (i == 0 || o.id == span{}) && (level == 1 || f.objects[0].id == span{}) {
			quality = rankInPath
		}
		if quality > s.rank && (!s.isFixed || quality == rankInPath) {
			s.id, s.rank, s.isOther = string(id), quality, i > 0
		}
	}
}

// endEvent records zero usage if the path's object failed while isBlank, that is, before any usage or output.
func (s *objectTracker) endEvent(isBlank bool) {
	s.isFixed = s.id != ""
	if isBlank && s.status == statusFailed && s.rank == rankInPath && len(s.sightings) == 0 {
		s.sightings, s.status = append(s.sightings, Sighting{ID: s.id, IsFinal: true}), statusDone
	}
}

func (s *objectTracker) hasID() bool { return s != nil && s.id != "" }

func (s *objectTracker) isRunning() bool { return s.hasID() && s.status == statusRunning }

func (s *objectTracker) isPending(q *Request) bool { return !q.Stream && s.isRunning() }

// isOpen reports whether an object outlives the call.
func (s *objectTracker) isOpen() bool {
	return s.hasID() && (s.status == statusRunning || s.status == statusIdle)
}

// addSighting records r. isSum marks the running total of the path's object, whatever r's ID.
// isEvent marks a multi-event response.
func (s *objectTracker) addSighting(r *report, region string, isSum, isEvent bool) {
	one := Sighting{
		ID: r.id, Model: r.model, Counts: sumOf(r.appendParts(nil, maxCount)), IsFinal: r.status != statusRunning,
		IsAlone: !isEvent && !r.inArray,
	}
	one.Region = region
	switch {
	case isSum:
		one.ID = ""
	case r.isStep:
		s.steps++
		one.Step = s.steps
	}
	if isEvent && r.status == statusUnknown {
		one.IsFinal = false // more may follow
	}
	switch n := len(s.sightings); {
	case n > 0 && one.Step == 0 && s.sightings[n-1].Step == 0 && s.sightings[n-1].ID == one.ID && !r.inArray:
		s.sightings[n-1] = one
	case n < maxReports:
		s.sightings = append(s.sightings, one)
	}
}

func (s *objectTracker) takeSightings() []Sighting {
	all := s.sightings
	s.sightings = nil
	return all
}

// isRead reports whether q started no work, so any usage belongs to earlier calls.
func (s *objectTracker) isRead(q *Request, hasUsage, hasOutput bool) bool {
	switch {
	case s == nil:
		return false
	case !s.isPost:
		return true
	case q.input == hasInput || q.Background:
		return false
	case q.input <= onlyMetadata && s.isStoredCall():
		return true
	case s.rank != rankInPath:
		return false
	case q.cost == free, q.input == onlyMetadata:
		return true
	case s.segments[0] == s.id && !s.isOther: // a POST to the object itself
		return q.input == empty || !hasOutput
	}
	return hasUsage && q.input == empty && !hasOutput // an action such as archive
}

// isStoredCall recognizes stored completions and runs by path, since proxies may rewrite IDs.
func (s *objectTracker) isStoredCall() bool {
	p := s.segments
	return len(p) > 2 && p[1] == "completions" && p[2] == "chat" || len(p) > 3 && p[1] == "runs" && p[3] == "threads"
}

// possibleReads returns the sightings of a POST that looks like a query, search or rename. It is
// one if these objects are known.
func (s *objectTracker) possibleReads(q *Request, hasOutput bool) []Sighting {
	if s == nil || q.cost != unknown || q.Background || s.rank == rankInPath {
		return nil
	}
	return slices.DeleteFunc(s.takeSightings(), func(one Sighting) bool {
		switch {
		case one.Step > 0:
			return true
		case one.ID == "":
			return q.input != onlyMetadata || hasOutput
		}
		return q.input == hasInput || q.input == mayBeInput && one.IsAlone
	})
}

// addWork sets r.Work if q has started work on an object.
func (s *objectTracker) addWork(r *Result, q *Request) {
	if s == nil || q.cost == free || q.cost == stored && !q.Background {
		return
	}
	w := Work{ID: s.id, IsNew: s.rank != rankInPath}
	if q.cost == unknown {
		if w.Parent = parentIn(s.segments); w.Parent == w.ID {
			w.Parent = ""
		}
	}
	isOpen := s.isOpen()
	if r.Basis == Reported {
		w.IsTotal = !w.IsNew && (q.Background || isOpen)
		if w.IsNew && !q.Background && !isOpen {
			w.ID, w.IsOver = "", true // an ordinary call
		}
	}
	if w.ID != "" || w.Parent != "" {
		r.Work = &w
	}
}
