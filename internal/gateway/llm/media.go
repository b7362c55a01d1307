package llm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"
	"path"
	"strconv"
	"strings"

	"github.com/noriahq/noria/internal/money"
)

// Typical rates of speech, per second. The token rates follow from OpenAI's prices per token and per minute.
const (
	spokenChars    = 15
	audioBytes     = 16_000 // 128 kbit/s
	audioInTokens  = 17
	audioOutTokens = 21
)

// A mediaKind is a call billed by duration, often without reported usage.
type mediaKind uint8

const (
	noMedia mediaKind = iota
	speech
	transcript
	video
)

type media struct {
	kind    mediaKind
	seconds int64 // estimated from the request
}

// mediaOf requires body to be valid if it starts like a JSON object.
func mediaOf(p string, body []byte) media {
	p = path.Clean(p)
	is := func(patterns ...string) bool {
		for _, pattern := range patterns {
			if _, ok := matchPath(pattern, p); ok {
				return true
			}
		}
		return false
	}
	switch {
	case is("/audio/speech"):
		return media{speech, speechSeconds(body)}
	case is("/audio/transcriptions", "/audio/translations"):
		return media{transcript, 1}
	case is("/videos", "/videos/{id}/remix", "/videos/edits", "/videos/extensions", "/videos/generations"):
		return media{video, videoSeconds(body, 4)}
	case is(":predictLongRunning"):
		return media{video, videoSeconds(body, 8)}
	}
	return media{}
}

// eachField visits raw's fields by normalized name, if it is an object.
func eachField(raw []byte, visit func(name string, value *cursor)) {
	c := (cursor{text: raw})
	if startsObject(raw) {
		c.readObject(func(key string) { visit(normalize(key), &cursor{text: c.readRaw()}) })
	}
}

func speechSeconds(body []byte) int64 {
	chars, speed := int64(0), 1.0
	eachField(body, func(name string, value *cursor) {
		switch name {
		case "input":
			chars += weigh([]byte(value.readText()), 4) / 10
		case "speed":
			if f, err := strconv.ParseFloat(strings.Trim(string(value.text), `"`), 64); err == nil && f >= 0.25 {
				speed = min(speed, f) // some models ignore a higher speed
			}
		}
	})
	return max(int64(float64(chars)/speed)/spokenChars, 1)
}

// videoSeconds sums over all requested videos.
func videoSeconds(body []byte, byDefault int64) int64 {
	seconds, count := int64(0), int64(1)
	read := func(name string, value *cursor) {
		switch name {
		case "seconds", "duration", "durationseconds":
			seconds = max(seconds, value.readNumber(1))
		case "n", "samplecount", "numberofvideos":
			count = max(count, value.readNumber(1))
		}
	}
	eachField(body, func(name string, value *cursor) {
		read(name, value)
		if name == "parameters" {
			eachField(value.text, read)
		}
	})
	return min(multiplyCapped(cmp.Or(seconds, byDefault), count), maxCount)
}

// audioSeconds estimates duration from size, using a WAV file's own byte rate.
func audioSeconds(file io.Reader) int64 {
	var head [32]byte
	n, _ := io.ReadFull(file, head[:]) // the form's reader reports errors at the next part
	rest, _ := io.Copy(io.Discard, file)
	rate := int64(audioBytes)
	if string(head[8:16]) == "WAVEfmt " {
		rate = min(max(int64(binary.LittleEndian.Uint32(head[28:])), 8000), 384_000)
	}
	return (int64(n) + rest + rate - 1) / rate
}

// MakesVideo reports whether q generates video.
func (q *Request) MakesVideo() bool { return q.media.kind == video }

// WithAudioSeconds derives a missing per-second price in w from the typical audio token rate.
func (q *Request) WithAudioSeconds(w money.Weights) money.Weights {
	switch {
	case w[money.Seconds] > 0:
	case q.media.kind == speech:
		w[money.Seconds] = multiplyCapped(w[money.OutputAudio], audioOutTokens)
	case q.media.kind == transcript:
		w[money.Seconds] = multiplyCapped(w[money.InputAudio], audioInTokens)
	}
	return w
}

// unreportedSeconds estimates the duration, or returns 0 if usage was reported.
func (m media) unreportedSeconds(a *response, reported *money.Counts, end endState) int64 {
	switch {
	case reported.Tokens()+reported[money.Seconds] > 0:
		return 0
	case m.kind != transcript:
		return m.seconds
	case a.timeline.seconds == 0:
		return max(m.seconds, a.output.weight/10/spokenChars) // the text exposes a file with a low bit rate
	case end.isEarly:
		return max(m.seconds, a.timeline.seconds)
	}
	return a.timeline.seconds
}

// A timeline finds the end of the last SRT or WebVTT cue, such as "--> 01:02:03,400".
type timeline struct {
	seconds      int64
	matched      int   // bytes of cueArrow
	whole, field int64 // the current timestamp before and after its last colon
}

const cueArrow = "--> "

func (t *timeline) read(text []byte) {
	for _, b := range text {
		switch isTime := t.matched == len(cueArrow); {
		case !isTime && b == cueArrow[t.matched]:
			t.matched++
		case isTime && b >= '0' && b <= '9' && t.field < 10:
			t.field = t.field*10 + int64(b-'0')
		case isTime && b == ':' && t.whole < 3600:
			t.whole, t.field = (t.whole+t.field)*60, 0
		case isTime && (b == ',' || b == '.'):
			*t = timeline{seconds: max(t.seconds, t.whole+t.field, 1)}
		default:
			*t = timeline{seconds: t.seconds}
		}
	}
}

func imageModelIn(tools []byte) (found string) {
	if c := (cursor{text: tools}); c.peekByte() == '[' && bytes.Contains(tools, []byte(imageTool)) {
		c.readArray(func() {
			labels := map[string]string{}
			eachField(c.readRaw(), func(name string, value *cursor) { labels[name] = value.readText() })
			if labels["type"] == imageTool {
				found = labels["model"]
			}
		})
	}
	return found
}
