package bodyfield

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

const withBoundary = typeMultipart + "; boundary=b"

func part(name, value string) string {
	return "--b\r\nContent-Disposition: form-data; name=\"" + name + "\"\r\n\r\n" + value + "\r\n"
}

func lookup(contentType, query, content, name string) (string, error) {
	h := http.Header{}
	if contentType != "" {
		h["Content-Type"] = strings.Split(contentType, "\n")
	}
	b, _, _ := Read(h, query, strings.NewReader(content))
	return b.Lookup(name)
}

func TestLookupReadsOrdinaryLogins(t *testing.T) {
	for _, c := range []struct{ contentType, query, content, name, want string }{
		{typeForm, "next=/a&x=100%", "user=%61n+n&password=a;b%{#", "user", "an n"},
		{typeForm, "", "_user=x&user_id=1&users=2&user=", "user", ""},
		{typeForm + "; charset=ISO-8859-1", "", "user=ann", "user", "ann"},
		{typeForm, "", "user%5Bemail%5D=ann&user%5Bemail_confirmation%5D=x", "user.email", "ann"},
		{typeForm, "", "user.email=ann", "user.email", "ann"},
		{typeForm, "", `{"user":"ann"}`, "user", "ann"}, // curl's default type
		{typeJSON + "; charset=UTF-8", "", ` {"\u0075ser":"\u00e4nn","x":{"user":1},"n":1e999}`, "user", "änn"},
		{"application/vnd.api+json", "", "\uFEFF" + `{"user":{"email":"ann"}}`, "user.email", "ann"},
		{typeText, "", `{"user":"ann"}`, "user", "ann"},
		{"", "", "user=ann", "user", "ann"},
		{withBoundary, "", part("user", "ann") + part("mot de passé", "a\r\nb") + "--b--\r\n", "user", "ann"},
	} {
		if got, err := lookup(c.contentType, c.query, c.content, c.name); got != c.want || err != nil {
			t.Errorf("%q: %q, %v; want %q", c.content, got, err, c.want)
		}
	}
}

func TestLookupRejectsWhatApplicationsReadDifferently(t *testing.T) {
	for _, c := range []struct {
		contentType, query, content string
		want                        error
	}{
		{typeForm, "", "", ErrMissing},
		{typeForm, "", "password=x", ErrMissing},
		{typeJSON, "", "{}", ErrMissing},
		{typeForm, "", "user=a&user=a", ErrRepeated},
		{typeForm, "", "user=a&%75ser=b", ErrRepeated},
		{typeForm, "", "user=a&%u0075ser=b", ErrRepeated},
		{typeForm, "", "user=a&USER=b", ErrRepeated},
		{typeForm, "", "user=a&user[]=b", ErrRepeated},
		{typeForm, "", "user=a&[user]=b", ErrRepeated},
		{typeForm, "", "user=a&+user=b", ErrRepeated},
		{typeForm, "", "user=a&user%00x=b", ErrRepeated},
		{typeForm, "", "user=a&x=1;user=b", ErrRepeated},
		{typeJSON, "", `{"user":"a","user":"b"}`, ErrRepeated},
		{typeJSON, "", `{"user":"a","uſer":"b"}`, ErrRepeated},
		{withBoundary, "", part("user", "a") + part("user", "b") + "--b--", ErrRepeated},
		{typeJSON, "", `{"User":"a"}`, ErrSpelling},
		{typeForm, "", "user[0]=a", ErrNotString},
		{typeJSON, "", `{"user":["a"]}`, ErrNotString},
		{typeJSON, "", `{"user":null}`, ErrNotString},
		{typeForm, "User=b", "user=a", ErrInQuery},
		{typeJSON, "x=1;user=b", `{"user":"a"}`, ErrInQuery},
		{typeJSON, "", `{"user":"a","x":"&user=b&"}`, ErrTwoForms},
		{typeForm, "", `{"user":"a","x":"&user=b&"}`, ErrTwoForms},
		{typeForm, "", `{"user":"a"}&user=b`, ErrMalformed},
		{typeForm, "", `/*&user=b&*/{"user":"a"}`, ErrMalformed},
		{typeForm, "", "\x00{&user=b", ErrMalformed},
		{typeForm, "", "user=%zz", ErrMalformed},
		{typeForm, "", "user=a;b", ErrMalformed},
		{typeJSON, "", "user=a", ErrMalformed},
		{typeJSON, "", `{"user":"a"}{"user":"b"}`, ErrMalformed},
		{typeJSON, "", `[{"user":"a"}]`, ErrMalformed},
		{withBoundary, "", part("user", "a") + "--b\r\nContent-Disposition: form-data; name=user\r\n\r\nb\r\n--b--", ErrRepeated},
		{withBoundary + "; x=y", "", part("user", "a") + "--b--", ErrMultipart},
		{"application/xml", "", "user=a", ErrEncoding},
		{typeForm + "\napplication/xml", "", "user=a", ErrEncoding},
		{typeJSON + "; charset=utf-7", "", `{"user":"+AGE-"}`, ErrEncoding},
		{typeForm + "; charset=iso-8859-1", "", "user=%C3%A4", ErrEncoding},
		{typeForm, "", "user=%E4", ErrEncoding},
		{typeForm, "", "user=a" + strings.Repeat("&x", maxFields), ErrTooMany},
		{typeForm, "", "user=a&x=" + strings.Repeat("x", MaxSize), ErrTooLarge},
	} {
		if got, err := lookup(c.contentType, c.query, c.content, "user"); got != "" || !errors.Is(err, c.want) {
			t.Errorf("%s, ?%s, %.80q: %q, %v; want %v", c.contentType, c.query, c.content, got, err, c.want)
		}
	}
	for _, content := range []string{
		"user[email]=a&user.email=b", "user[email]=a&user[email][]=b", `{"user":{"email":"a"},"User":{"email":"b"}}`,
	} {
		if _, err := lookup("", "", content, "user.email"); !errors.Is(err, ErrRepeated) {
			t.Errorf("%s: %v, want %v", content, err, ErrRepeated)
		}
	}
}

// A body that cannot be parsed may be a stream, on which Read must not block.
func TestReadLeavesOtherEncodingsUnread(t *testing.T) {
	for _, h := range []http.Header{{"Content-Encoding": {"gzip"}}, {"Content-Type": {"application/grpc"}}} {
		b, consumed, _ := Read(h, "", strings.NewReader("user=a"))
		if _, err := b.Lookup("user"); len(consumed) > 0 || !errors.Is(err, ErrEncoding) {
			t.Errorf("%v: consumed %q, and %v", h, consumed, err)
		}
	}
}

// If Lookup returns a value, no parser of the standard library finds another, whichever an
// application uses for the body.
func FuzzLookup(f *testing.F) {
	types := []string{typeForm, typeJSON, typeText, withBoundary}
	f.Add(uint8(0), "next=a", "user=%61&password=b")
	f.Add(uint8(1), "", `{"user":"a","User":"b","x":"&user=c"}`)
	f.Add(uint8(3), "", part("user", "a")+part("x", "b")+"--b--\r\n")
	f.Fuzz(func(t *testing.T, kind uint8, query, content string) {
		contentType := types[int(kind)%len(types)]
		got, err := lookup(contentType, query, content, "user")
		if err != nil {
			return
		}
		form, _ := url.ParseQuery(content)
		parameters, _ := url.ParseQuery(query)
		found := append(form["user"], parameters["user"]...)
		var object struct{ User *string }
		_ = json.NewDecoder(strings.NewReader(content)).Decode(&object)
		if object.User != nil {
			found = append(found, *object.User)
		}
		for parts := multipart.NewReader(bytes.NewBufferString(content), "b"); contentType == withBoundary; {
			p, err := parts.NextPart()
			if err != nil {
				break
			}
			value, _ := io.ReadAll(p)
			if p.FormName() == "user" {
				found = append(found, string(value))
			}
		}
		for _, value := range found {
			if value != got {
				t.Errorf("Lookup returns %q, but an application may read %q", got, value)
			}
		}
	})
}
