package llm

import (
	"path"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/usage"
)

// Work is the work that a call has started on an object that outlives the call, such as a background response, a run or the
// session of an agent.
type Work struct {
	// ID is the ID of the object in the answer, and Parent that of another object in the request's path. One may be empty.
	ID, Parent string

	// IsNew reports whether the call has made the object ID. Otherwise the request's path names it.
	IsNew bool

	// IsTotal reports whether the call's usage is the running total of the object ID, which earlier calls may have paid in part.
	IsTotal bool

	// IsOver reports whether the call is all that there is to charge so far. The objects then need not become known.
	IsOver bool
}

// A Sighting is usage of an object, in the answer to a request that starts no work.
type Sighting struct {
	// ID is the ID of the object with the usage. If it is empty, the usage is that of an object in the request's path.
	ID string

	Model  string // as the answer names it, or empty
	Region string // as in Result
	Counts usage.Counts

	// Step is 0 if Counts are a running total. Otherwise they are the usage of one step, and Step counts such steps in the answer.
	Step int

	// IsFinal reports whether the answer shows that no work on the object with the usage is under way.
	IsFinal bool

	// IsAlone reports whether the object is the whole answer, and no part of a list or a stream.
	IsAlone bool
}

// maxSegments is the number of segments at the end of a path that may be IDs.
const maxSegments = 8

// Segments returns the parts of the request path p that may be IDs of objects, the last one first. It leaves out methods, as in
// /jobs/ID:cancel.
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

// parentIn returns the ID of the object that a POST to the path with the given segments addresses, or "". That is the last member of a
// collection, as in /sessions/ID/events. It must have a digit, unless it stands before the last segment.
func parentIn(segments []string) string {
	for i := 0; i+1 < len(segments); i++ {
		switch id, collection := segments[i], strings.ToLower(segments[i+1]); collection {
		case "models", "deployments", "engines", "endpoints", "publishers", "locations", "projects", "accounts", "organizations":
			return "" // these have no usage of their own, and nor has anything before them
		default:
			isVersion := len(id) > 1 && id[0] == 'v' && id[1] >= '0' && id[1] <= '9'
			if strings.HasSuffix(collection, "s") && !isVersion && (i == 1 || strings.ContainsAny(id, "0123456789")) {
				return id
			}
		}
	}
	return ""
}

// A subject collects what an answer shows about objects. The methods that only read accept a nil subject.
type subject struct {
	segments []string // of the request's path
	isPost   bool

	id       string // of the object that the answer is about
	innerID  string // of the last object directly inside it
	quality  int    // higher for IDs that are more likely to be that one
	isOther  bool   // the ID is in a field such as agent_id, so the answer need not be that object
	isFixed  bool   // an earlier event had an ID, so only one in the path replaces it
	progress progress

	sightings []Sighting // at most maxReports
	steps     int
}

// inPath is the quality of an ID that is a segment of the path.
const inPath = 4

// isInPath reports whether id is a segment of the path.
func (s *subject) isInPath(id []byte) bool {
	return slices.ContainsFunc(s.segments, func(segment string) bool { return segment == string(id) })
}

// see reads the labels of f's innermost object, which ends.
func (s *subject) see(f *finder) {
	level := len(f.objects)
	o := &f.objects[level-1]
	if level > 2 || o.isListed {
		return
	}
	if o.progress != unstated {
		s.progress = o.progress
	}
	if level == 2 && !s.isFixed && o.id != (span{}) {
		s.innerID = f.label(o.id)
	}
	for i, label := range [...]span{o.id, o.otherID} {
		id, quality := f.labels[label.begin:label.end], (4-level)*(1-i)+(2-level)*i // id, then id one level down, then another ID
		if len(id) == 0 || s.quality == inPath {
			continue
		}
		if s.isInPath(id) && (i == 0 || o.id == span{}) && (level == 1 || f.objects[0].id == span{}) {
			quality = inPath
		}
		if quality > s.quality && (!s.isFixed || quality == inPath) {
			s.id, s.quality, s.isOther = string(id), quality, i > 0
		}
	}
}

// endEvent records that an event ends. The flag isBlank is set if the answer has neither usage nor output so far. If the object in
// the path has failed then, it has used nothing.
func (s *subject) endEvent(isBlank bool) {
	s.isFixed = s.id != ""
	if isBlank && s.progress == failed && s.quality == inPath && len(s.sightings) == 0 {
		s.sightings, s.progress = append(s.sightings, Sighting{ID: s.id, IsFinal: true}), over
	}
}

// hasID reports whether the answer names an object.
func (s *subject) hasID() bool { return s != nil && s.id != "" }

// isRunning reports whether the answer shows that work on an object goes on.
func (s *subject) isRunning() bool { return s.hasID() && s.progress == running }

// isPending reports whether the answer to q, which is no stream, shows that work goes on.
func (s *subject) isPending(q *Request) bool { return !q.Stream && s.isRunning() }

// isOpen reports whether the answer shows that an object outlives the call.
func (s *subject) isOpen() bool { return s.hasID() && (s.progress == running || s.progress == resting) }

// addSighting records r. isSum is set if r is the running total of the object in the path, whatever ID it has. isEvent is set if
// the answer has several events.
func (s *subject) addSighting(r *report, region string, isSum, isEvent bool) {
	one := Sighting{ID: r.id, Model: r.model, Counts: sumOf(r.appendParts(nil, mostCounted)), IsFinal: r.progress != running, IsAlone: !isEvent && !r.isListed}
	one.Region = region
	switch {
	case isSum:
		one.ID = ""
	case r.isPiece:
		s.steps++
		one.Step = s.steps
	}
	if isEvent && r.progress == unstated {
		one.IsFinal = false // more may follow
	}
	switch n := len(s.sightings); {
	case n > 0 && one.Step == 0 && s.sightings[n-1].Step == 0 && s.sightings[n-1].ID == one.ID && !r.isListed:
		s.sightings[n-1] = one
	case n < maxReports:
		s.sightings = append(s.sightings, one)
	}
}

// takeSightings returns and clears the sightings.
func (s *subject) takeSightings() []Sighting {
	all := s.sightings
	s.sightings = nil
	return all
}

// isRead reports whether q has started no work, so that the usage in its answer is that of earlier calls.
func (s *subject) isRead(q *Request, hasUsage, hasOutput bool) bool {
	switch {
	case s == nil:
		return false
	case !s.isPost:
		return true
	case q.input == hasInput || q.Background:
		return false
	case q.input <= describes && s.isStoredCall():
		return true
	case s.quality != inPath:
		return false
	case q.cost == free, q.input == describes:
		return true
	case s.segments[0] == s.id && !s.isOther: // a POST to the object itself
		return q.input == empty || !hasOutput
	}
	return hasUsage && q.input == empty && !hasOutput // an action such as archive
}

// isStoredCall reports whether the path is that of a stored completion or run, whatever ID a proxy puts into the response.
func (s *subject) isStoredCall() bool {
	p := s.segments
	return len(p) > 2 && p[1] == "completions" && p[2] == "chat" || len(p) > 3 && p[1] == "runs" && p[3] == "threads"
}

// mayBeRead returns the sightings of a POST that looks like a query, a search or a change of a name, although its path does not
// show that. It is one if these objects are known.
func (s *subject) mayBeRead(q *Request, hasOutput bool) []Sighting {
	if s == nil || q.cost != unknown || q.Background || s.quality == inPath {
		return nil
	}
	return slices.DeleteFunc(s.takeSightings(), func(one Sighting) bool {
		switch {
		case one.Step > 0:
			return true
		case one.ID == "":
			return q.input != describes || hasOutput
		}
		return q.input == hasInput || q.input == mayBeInput && one.IsAlone
	})
}

// addWork sets r.Work if q has started work on an object.
func (s *subject) addWork(r *Result, q *Request) {
	if s == nil || q.cost == free || q.cost == stored && !q.Background {
		return
	}
	w := Work{ID: s.id, IsNew: s.quality != inPath}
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
