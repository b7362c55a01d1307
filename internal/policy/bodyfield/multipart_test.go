package bodyfield

import (
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// drawPart returns the header and value of a text field in any form that RFC 7578 allows.
func drawPart(t *rapid.T, name, value string) string {
	if !consistsOf(name, alphanumeric+"_-.") || rapid.Bool().Draw(t, "quoted") {
		name = `"` + name + `"`
	}
	lines := []string{pick(t, "disposition",
		"Content-Disposition: form-data; name=", "content-disposition:form-data;name=", "CONTENT-DISPOSITION:\tForm-Data ;  NAME=") + name}
	optional := [][]string{
		{"Content-Type: text/plain", "content-type: text/plain; charset=utf-8", `Content-Type: Text/Plain;Charset="UTF-8" `},
		{"Content-Transfer-Encoding: 8bit", "content-transfer-encoding: BINARY"},
		{fmt.Sprint("Content-Length: ", len(value))},
	}
	if isASCII(value) {
		optional[0] = append(optional[0], "Content-Type: text/plain; charset=ISO-8859-1", "Content-Type: text/csv; charset=windows-1252")
		optional[1] = append(optional[1], "Content-Transfer-Encoding: 7bit")
	}
	for _, forms := range optional {
		if rapid.Bool().Draw(t, "has header") {
			lines = append(lines, pick(t, "header", forms...))
		}
	}
	return strings.Join(rapid.Permutation(lines).Draw(t, "order"), "\r\n") + "\r\n\r\n" + value
}

// drawType returns a Content-Type with the boundary.
func drawType(t *rapid.T, boundary string) string {
	if !consistsOf(boundary, tokenChars) || rapid.Bool().Draw(t, "quoted") {
		boundary = `"` + boundary + `"`
	}
	return fmt.Sprintf(pick(t, "type", "multipart/form-data; boundary=%s", "Multipart/Form-Data;BOUNDARY=%s",
		"multipart/form-data;charset=UTF-8;boundary=%s", "multipart/form-data ; boundary=%s; charset=utf-8"), boundary)
}

// Every field of a valid text-only form can be read, and has the value that mime/multipart finds.
func TestMultipartAcceptsValidForms(t *testing.T) {
	boundaries := rapid.StringMatching(`[0-9A-Za-z'()+_,./:=? -]{0,69}[0-9A-Za-z'()+_,./:=?-]`).
		Filter(func(s string) bool { return !strings.Contains(s, "=?") })
	values := rapid.StringMatching(`([a-cä😀 "%:;&=\\]|\r\n|\n){0,12}`)
	names := []string{"user", "name", "charset", "pass-word", "mot de passé", "x=y", "50%", "x;y", "it's", "filename"}
	rapid.Check(t, func(t *rapid.T) {
		boundary, want := boundaries.Draw(t, "boundary"), map[string]string{}
		content := pick(t, "preamble", "", "\r\n", "This is a multi-part message.\r\n")
		for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom(names), 1, 5, rapid.ID).Draw(t, "names") {
			want[name] = values.Draw(t, "value")
			content += "--" + boundary + "\r\n" + drawPart(t, name, want[name]) + "\r\n"
		}
		content += "--" + boundary + "--" + pick(t, "epilogue", "", "\r\n", "\r\n\r\nThe end.\r\n")
		contentType, parts := drawType(t, boundary), multipart.NewReader(strings.NewReader(content), boundary)
		for range want {
			p, err := parts.NextPart()
			if err != nil {
				t.Fatalf("the generated form %q is invalid: %v", content, err)
			}
			theirs, _ := io.ReadAll(p)
			name := p.FormName()
			if got, err := lookup(contentType, "", content, name); err != nil || got != want[name] || got != string(theirs) {
				t.Fatalf("%s in %s, %q: %q, %v; want %q, and mime/multipart finds %q", name, contentType, content, got, err, want[name], theirs)
			}
		}
	})
}

// A part that some parser reads as another user rejects the form, wherever it stands.
func TestMultipartRejectsAmbiguousParts(t *testing.T) {
	const named = "Content-Disposition: form-data; name="
	for _, header := range []string{
		named + `user`, named + `'user'`, named + `"user "`, named + `"us%65r"`, named + `"us\er"`, named + `"user;x"`,
		named + `user x`, named + `x,user`, named + `"user"x`, named + `"user`, named + `""`,
		named + `"x"; name="user"`, named + `"x"; name*=utf-8''user`, named + `"x; name=user"`, named + `"=?utf-8?q?user?="`,
		named + `"x"; filename="a"`, named + `"x"; filename=""`,
		named + "\"x\"\r\n" + named + "user", named + "\"x\"\n" + named + "user", named + "\"x\"\r\n ; name=user",
		named + "\"x\"\r\nContent-ID: user", named + "\"x\"\r\nContent-Type: multipart/mixed",
		named + "\"x\"\r\nContent-Type: text/plain; charset=utf-16", named + "\"x\"\r\nContent-Transfer-Encoding: base64",
		named + "\"x\"\r\nContent-Transfer-Encoding: quoted-printable", named + "\"x\"\r\nContent-Length: 2",
		named + `"x"` + strings.Repeat(" ", maxPartHeader),
		named + `"_charset_"`, // bob is no charset
		`Content-Disposition: attachment; name="x"`, `Content-Disposition : form-data; name="x"`, `Content-Disposition: form-data; name ="x"`,
		`Content-Dİsposition: form-data; name="x"`, "Content-Type: text/plain", "",
	} {
		other := "--b\r\n" + header + "\r\n\r\nbob\r\n"
		for _, content := range []string{other + part("user", "ann"), part("user", "ann") + other} {
			if got, err := lookup(withBoundary, "", content+"--b--\r\n", "user"); err == nil {
				t.Errorf("%.200q: %q, want an error", content, got)
			}
		}
	}
}

func TestMultipartRejectsAmbiguousForms(t *testing.T) {
	const bob, end = "Content-Disposition: form-data; name=\"user\"\r\n\r\nbob\r\n", "--b--\r\n"
	ann := part("user", "ann")
	form := func(boundary, value string) string { // also has the field x
		return strings.NewReplacer("--b", "--"+boundary, "VALUE", value).Replace(ann + part("x", "VALUE") + end)
	}
	withHeader := func(line, value string) string {
		return strings.Replace(part("user", value), "\r\n", "\r\n"+line+"\r\n", 1) + end
	}
	for _, c := range []struct {
		boundary, content string
		want              error
	}{
		{"b", bob + ann + end, ErrMultipart},
		{"b", ann + end + bob, ErrMultipart},
		{"b", ann + end + part("user", "bob") + end, ErrMultipart},
		{"b", `{"user":"bob"}` + "\r\n" + ann + end, ErrMultipart},
		{"b", "x" + ann + end, ErrMultipart},
		{"b", ann + "--b--x", ErrMultipart},
		{"b", ann, ErrMultipart},
		{"b", strings.Replace(ann, "--b", "--b ", 1) + end, ErrMultipart},
		{"b", strings.ReplaceAll(ann+end, "\r", ""), ErrMultipart},
		{"b", form("b", "x--b\r\n"+bob), ErrMultipart},
		{`"b"`, form("b", "\r\n--\"b\"\r\n"+bob), ErrMultipart},
		{`"b,c"`, form("b,c", "\r\n--b\r\n"+bob), ErrMultipart},
		{`" b"`, form(" b", "\r\n--b\r\n"+bob), ErrMultipart},
		{`'b'`, form("'b'", "\r\n--b\r\n"+bob), ErrMultipart},
		{`"b "`, form("b ", "x"), ErrMultipart},
		{`"a boundary=c"`, form("a boundary=c", "x"), ErrMultipart},
		{`"charset=utf-16"`, form("charset=utf-16", "x"), ErrMultipart},
		{`"\b"`, ann + end, ErrMultipart},
		{"b; boundary*=utf-8''c", ann + end, ErrMultipart},
		{"b; boundary=b", ann + end, ErrMultipart},
		{"b", "user=bob&\r\n" + ann + end, ErrTwoForms},
		{"b", ann + end + "&user=bob", ErrTwoForms},
		{"b", form("b", "&user=bob&"), ErrTwoForms},
		{"b", ann + part("x&user=bob&", "") + end, ErrTwoForms},
		{"b", withHeader("Content-Type: text/plain; charset=iso-8859-1", "änn"), ErrEncoding},
		{"b", withHeader("Content-Transfer-Encoding: 7bit", "änn"), ErrEncoding},
		{"b", part("user", "änn") + part("_charset_", "windows-1252") + end, ErrEncoding},
		{"b", part("user", "änn") + part("_charset_", "UTF-8") + end, nil},
		{"b", ann + part("_charset_", "Shift_JIS") + end, nil},
	} {
		if got, err := lookup(typeMultipart+"; boundary="+c.boundary, "", c.content, "user"); !errors.Is(err, c.want) {
			t.Errorf("boundary=%s, %q: %q, %v; want %v", c.boundary, c.content, got, err, c.want)
		}
	}
}
