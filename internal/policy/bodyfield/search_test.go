package bodyfield

import (
	"slices"
	"strings"
	"testing"
)

func TestFormValues(t *testing.T) {
	const multipart, disposition = "multipart/form-data; boundary=b", "--b\r\nContent-Disposition: form-data; "
	for _, c := range []struct{ contentType, prefix, want string }{
		{typeForm, "a=1&_method=PUT&b=2", "PUT"},
		{typeForm, "a=%zz;%5fMethod=%44ELETE&.method[]=PUT&_meth", "DELETE PUT"},
		{typeForm, "payment_method=card&method=PUT&a=_method", ""},
		{typeForm, disposition + "name=\"_method\"\r\n\r\nPUT", ""},
		{typeForm + "; charset=Shift_JIS", "\uFEFF_method=PUT", "PUT"},
		{typeForm + "; charset=IBM037", "%6D%94=%D7", "any"},
		{typeForm + `; charset='utf-8'; Charset = " utf-16"`, "a=1", "any"},
		{typeForm + `; charset='utf-8'`, "a=1", ""},
		{"multipart/form-data", "_method=PUT", "PUT"},
		{"multipart/form-data; boundary = b", "_method=PUT", "PUT"},
		{multipart + "\n" + typeForm, "_method=PUT", "PUT"},
		{"multipart/form-data; boundary=" + typeForm, "_method=PUT", "PUT"},
		{multipart, disposition + "name=\"notes\"\r\n\r\nid=1&_method=PUT&x=1\r\n--b--", ""},
		{multipart, disposition + "name=_method\r\nContent-Type: text/plain; charset=utf-16le\r\n\r\n\r\n", "any"},
		{multipart, "--b\r\nContent-Transfer-Encoding: base64\r\n" + disposition + "name=_method\r\n\r\nUFVU\r\n", "UFVU any"},
		{multipart, disposition + "name=_method\r\nContent-Transfer-Encoding: 8bit\r\n\r\n\uFEFFPUT\r\n", "PUT"},
		{multipart, disposition + "name=a; charset=utf-16\r\n\r\n1\r\n" + disposition + "name=_method\r\n\r\nPUT\r\ncharset=utf-16", "PUT"},
		{multipart, disposition + "name=\"a\"\r\n\r\nx=1\r\n" + disposition + "name=\"_method\"\r\nContent-Type: text/plain\r\n\r\nPUT\r\n--b--", "PUT"},
		{"Multipart/Form-Data; boundary=b", "--b\ncontent-disposition:NAME = '\\_method' \n\n DELETE", "DELETE"},
		{multipart, disposition + "\r\n name*=UTF-8''%5Fmethod; a=b\r\n\r\nPUT\r\n" + disposition + "name=\"_method\"x\r\n\r\nGET\r\n", "PUT GET"},
		{multipart, disposition + "name=\"a\"; filename=\"_method\"\r\n\r\nPUT\r\n", ""},
		{multipart, disposition + "name=\"page\"\r\n\r\n<input name=\"_method\">\r\n\r\nPUT\r\n", ""},
		{multipart, disposition + "name=\"_method\"\r\nContent-", ""},
	} {
		got, isEncoded := FormValues(map[string][]string{"Content-Type": strings.Split(c.contentType, "\n")}, c.prefix, "_method")
		if isEncoded {
			got = append(got, "any")
		}
		got = slices.DeleteFunc(got, func(s string) bool { return s == "" })
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q has the values %q, want %q", c.prefix, got, c.want)
		}
	}
}

func TestMayBeForm(t *testing.T) {
	for lines, want := range map[string]bool{
		"": true, "multipart/mixed": true, "text/plain\nAPPLICATION/x-www-form-urlencoded; charset=latin1": true,
		typeJSON: false, "application/grpc": false, typeText: false,
	} {
		if got := MayBeForm(map[string][]string{"Content-Type": strings.Split(lines, "\n")}); got != want {
			t.Errorf("Content-Type %q may be a form: %t, want %t", lines, got, want)
		}
	}
	if !MayBeForm(nil) {
		t.Error("a body without a Content-Type is no form")
	}
}

// The search accepts any bytes.
func FuzzFormValues(f *testing.F) {
	f.Add("--b\r\nContent-Disposition: form-data; name=\"_method\"\r\n\r\nPUT\r\n--b--")
	f.Fuzz(func(t *testing.T, prefix string) {
		if got, _ := FormValues(map[string][]string{"Content-Type": {typeMultipart}}, prefix+"&_method=PUT", "_method"); !slices.Contains(got, "PUT") {
			t.Errorf("%q hides the last field: %q", prefix, got)
		}
	})
}
