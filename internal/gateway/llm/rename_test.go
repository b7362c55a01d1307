package llm

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// rename returns a request's target and body with another model.
func rename(t *testing.T, target, contentType, body, to string) (_, _ string, q Request) {
	t.Helper()
	u, err := url.ParseRequestURI(target)
	if err != nil {
		t.Skip(err)
	}
	h := http.Header{"Content-Type": {contentType}}
	if q, err = Inspect(OpenAI, u, h, []byte(body), Options{}); err != nil || q.Model == "" {
		t.Skipf("the request names no model: %v", err)
	}
	edited := []byte(body[q.Edit.Skip:])
	for _, e := range slices.Backward(q.FindModel(h, []byte(body)).Edits(to)) {
		edited = e.Apply(edited)
	}
	RenameModel(u, q.Model, to)
	return u.RequestURI(), string(edited), q
}

const multipartType = "multipart/form-data; boundary=b"

// renameCases have a target, a Content-Type and a body. NAME marks the model, whose name is also an ordinary word.
func renameCases() [][3]string {
	const part = "--b\r\nContent-Disposition: form-data; name="
	return [][3]string{
		{"/v1/chat/completions", "", `{"user":"chat","metadata":{"model":"chat"},"model":"NAME","messages":[{"model":"chat"}]}`},
		{"/v1/chat/completions", "application/x-www-form-urlencoded", ` {"model" : "NAME"}`},
		{"/chat/deployments/NAME/chat/completions?a=chat", "", `{"model":"NAME"}`},
		{"/a%2Fb/deployments/NAME/chat/completions", "", `{"model":"ignored-chat"}`},
		{"/model/NAME/converse", "", `{}`},
		{"/v1/publishers/google/models/NAME:streamGenerateContent?alt=sse", "", `{"model":"models/NAME"}`},
		{"/v1beta/models/NAME:countTokens", "", `{"generate_content_request":{"model":"models/NAME"}}`},
		{"/v1beta/models/NAME:batchGenerateContent", "", `{"batch":{"input_config":{"requests":{"requests":[{"request":{"model":"NAME"}}]}}}}`},
		{"/v1/messages/batches", "", `{"requests":[{"params":{"model":"NAME"}},{"params":{"model":"NAME"}}]}`},
		{"/v1/realtime/calls?chat=1&model=NAME&deployment=NAME", "application/sdp", `model=chat`},
		{"/v1/audio/speech", "application/x-www-form-urlencoded", `input=chat&model=NAME&voice=x`},
		{"/v1/images/edits", multipartType, part + `"prompt"` + "\r\n\r\nchat\r\n" + part + "model\r\n\r\nNAME\r\n--b--\r\n"},
		{"/v1/images/edits", multipartType, "--bb\n--b \nContent-Disposition: form-data; name=model\n\nNAME\n--b"},
		{"/v1/images/edits", multipartType, part + "model\n\nNAME\r\n" + part + "model; filename=f\r\n\r\nchat\r\n--b--"},
	}
}

func TestRenameChangesOnlyTheName(t *testing.T) {
	for _, c := range renameCases() {
		as := func(name string) (target, body string) {
			return strings.ReplaceAll(c[0], "NAME", name), strings.ReplaceAll(c[2], "NAME", name)
		}
		t.Run(c[0], func(t *testing.T) {
			defer func() {
				if t.Skipped() {
					t.Error("the request is invalid")
				}
			}()
			target, body := as("chat")
			wantTarget, wantBody := as("eu-1.5")
			if target, body, _ = rename(t, target, c[1], body, "eu-1.5"); target != wantTarget || body != wantBody {
				t.Errorf("got %s %q, want %s %q", target, body, wantTarget, wantBody)
			}
		})
	}
}

// A client must not reach the account's model of the requested name by spelling it differently.
func TestRenameFindsEscapedNames(t *testing.T) {
	for _, c := range []struct{ target, contentType, body, wantTarget, wantBody string }{
		{"/deployments/%6D/embeddings", "", byteOrderMark + `{"mod\u0065l":"\u006d"}`, "/deployments/a%2Fb%20c/embeddings", `{"mod\u0065l":"a/b c"}`},
		{"/engines/%6D/completions", "", "{}", "/engines/a%2Fb%20c/completions", "{}"},
		{"/a%2Fb/deployments//m/embeddings", "", "{}", "/a%2Fb/deployments/a%2Fb%20c/embeddings", "{}"},
		{"/a//deployments/m/embeddings/", "", "{}", "/a//deployments/a%2Fb%20c/embeddings/", "{}"},
		{"/deployments/%6D/%61/models/m", "", "{}", "/deployments/a%2Fb%20c/%61/models/a%2Fb%20c", "{}"},
		{"/deployments/other/models/m:generateContent", "", "{}", "/deployments/other/models/a%2Fb%20c:generateContent", "{}"},
		{"/embeddings?mod%65l=%6d", "application/x-www-form-urlencoded", "mod%65l=%6d", "/embeddings?mod%65l=a%2Fb+c", "mod%65l=a%2Fb+c"},
	} {
		if target, body, _ := rename(t, c.target, c.contentType, c.body, "a/b c"); target != c.wantTarget || body != c.wantBody {
			t.Errorf("got %s %s, want %s %s", target, body, c.wantTarget, c.wantBody)
		}
	}
}

// Every path that names a model before the renaming names the new one afterward.
func TestRenameFollowsEveryPathThatNamesAModel(t *testing.T) {
	segments := []string{"", ".", "..", "%2e", "m", "m:predict", "deployments", "models", "embeddings"}
	modelOf := func(u *url.URL) string {
		q, _ := Inspect(OpenAI, u, http.Header{}, []byte("{}"), Options{}) // an error leaves no model
		return q.Model
	}
	named := 0
	var extend func(target string, left int)
	extend = func(target string, left int) {
		for _, segment := range segments {
			u, err := url.ParseRequestURI(target + "/" + segment)
			if err != nil {
				t.Fatal(err)
			}
			if from := modelOf(u); from != "" {
				named++
				RenameModel(u, from, "renamed")
				if sent, _ := url.ParseRequestURI(u.RequestURI()); modelOf(sent) != "renamed" {
					t.Fatalf("%s/%s names %q, and became %s", target, segment, from, sent)
				}
			}
			if left > 1 {
				extend(target+"/"+segment, left-1)
			}
		}
	}
	if extend("", 5); named < 1000 {
		t.Errorf("only %d paths name a model", named)
	}
}

// The gateway reads the new name from a renamed request.
func FuzzRename(f *testing.F) {
	for _, c := range renameCases() {
		f.Add(c[0], c[1], c[2])
	}
	f.Fuzz(func(t *testing.T, target, contentType, body string) {
		target, body, _ = rename(t, target, contentType, body, "renamed")
		if _, _, q := rename(t, target, contentType, body, "x"); q.Model != "renamed" {
			t.Errorf("%s %q names %q", target, body, q.Model)
		}
	})
}
