package bypass

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// A Request is an HTTP/1.1 request, which may be malformed.
type Request struct {
	Method, Target, Host string
	Headers              []string // whole lines
	Body                 string   // with its framing

	hasKey      bool // it has the valid API key
	isPreflight bool // OPTIONS in any case, with the CORS headers and no body
	isOrdinary  bool // every entry point can pass it on unchanged, so Noria must not call it a bad request
	isPlain     bool // it has the key, and no other reading

	formMethod      string // the method that its form body names, or ""
	hidesFormMethod bool   // it does so beyond the prefix that Noria searches
	announced       string // the method that it announces, if it isPreflight
}

// String returns r as it is sent.
func (r Request) String() string {
	return fmt.Sprintf("%s %s HTTP/1.1\r\nHost: %s\r\n%s\r\n\r\n%s", r.Method, r.Target, r.Host, strings.Join(r.Headers, "\r\n"), r.Body)
}

// FormMethods returns the method that the beginning of r's form names, if any.
func (r Request) FormMethods() []string {
	if r.formMethod == "" || r.hidesFormMethod {
		return nil
	}
	return []string{r.formMethod}
}

// A grammar generates requests. Each choice favors its first, usual alternative, so that a request
// has few oddities and most reach the application.
type grammar struct {
	random *rand.Rand
	paths  []string // to handlers or near them, without the first slash; {} is a parameter
}

// sitePaths returns the paths of a Search.
func sitePaths() []string {
	return []string{
		"private/x", "private", "strict/x", "export", "export", "api/admin", "api/admin/x", "api/x",
		"users/spent/x", "users/spent", "tenants/b/x", "b/x", "v2/b/x", "v2/x", "dashboard", "x/y",
		"orgs/{}/report", "orgs/{}/report/x", "shops/{}/items/spent", "shops/{}/items/{}",
	}
}

func (g grammar) oneIn(n int) bool { return g.random.IntN(n) == 0 }

func (g grammar) any(of ...string) string { return of[g.random.IntN(len(of))] }

// rarely returns usual, or in one of n cases one of the others.
func (g grammar) rarely(n int, usual string, others ...string) string {
	if g.oneIn(n) {
		return g.any(others...)
	}
	return usual
}

func (g grammar) request() Request {
	r := Request{
		Method: g.rarely(2, "GET", "HEAD", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "OPTIONS", "OPTIONS",
			"get", "Get", "head", "post", "options", "TRACE", "trace", "CONNECT", "PROPFIND", "purge"),
		Host:    g.rarely(3, "www.test", "a.test", "a.test", "a.test", g.adminHost(), "[::1]:80"),
		Headers: []string{fmt.Sprintf("X-Forwarded-For: 192.0.2.%d", g.random.IntN(256))},
	}
	r.Target, r.isOrdinary = g.target()
	if strings.Contains(r.Target, "dashboard") {
		r.Host = g.adminHost()
	}
	g.addCredentials(&r)
	g.moveRoot(&r, 12)
	g.addOverride(&r, 12)
	if g.oneIn(8) {
		r.Headers = append(r.Headers, "Connection: "+g.any("Upgrade", "keep-alive, upgrade"),
			"Upgrade: "+g.any("websocket", "WebSocket", "h2c", "other"))
	}
	g.addForgery(&r)
	hasBody := g.addBody(&r)
	g.addPreflight(&r, hasBody)
	return r
}

// endpointRequest returns a request for a generated policy. It has fewer oddities than request,
// because each policy gets few requests.
func (g grammar) endpointRequest(client string) Request {
	r := Request{Method: "GET", Host: g.any(generatedHosts()...), Headers: []string{"X-Forwarded-For: " + client}}
	r.Target = "/" + strings.ReplaceAll(g.any(g.paths...), "{}", g.any("7", "ann"))
	if r.isPlain = g.oneIn(12); r.isPlain {
		r.Headers, r.hasKey = append(r.Headers, "X-Api-Key: "+APIKey), true
		r.Method = g.any("GET", "GET", "POST", "PUT", "DELETE")
		if r.Method == http.MethodPost || r.Method == http.MethodPut {
			setBody(&r, urlEncoded, "payload=1&payment_method=DELETE")
		}
		return r
	}
	r.Method = g.rarely(12, g.any("GET", "GET", "POST", "POST", "POST", "PUT", "DELETE", "HEAD", "OPTIONS"), "get", "post", "PURGE")
	r.Host = g.rarely(8, r.Host, strings.ToUpper(r.Host), r.Host+".", r.Host+":80", r.Host+":80:80")
	switch g.random.IntN(5) {
	case 0:
		r.Target, _ = g.target()
	case 1, 2:
		segments := strings.Split(r.Target, "/")
		i := 1 + g.random.IntN(len(segments)-1)
		segments[i] = g.any(strings.ToUpper(segments[i]), segments[i]+";v=1", segments[i]+"%20", segments[i])
		r.Target = strings.Join(segments, "/") + g.rarely(3, "", ".json", "/")
	}
	g.addCredentials(&r)
	g.moveRoot(&r, 5)
	g.addOverride(&r, 4)
	hasBody := r.Method != http.MethodHead && g.oneIn(3)
	if hasBody {
		g.addForm(&r)
	}
	g.addPreflight(&r, hasBody)
	return r
}

const urlEncoded = "application/x-www-form-urlencoded"

// addForm gives r a body. That of a POST may override the method.
func (g grammar) addForm(r *Request) {
	if r.Method != http.MethodPost || g.oneIn(2) {
		setBody(r, urlEncoded, "payload")
		return
	}
	r.formMethod, r.hidesFormMethod = g.any("DELETE", "DELETE", "PUT", "GET"), g.oneIn(20)
	payload, value := "1", g.rarely(3, r.formMethod, strings.ToLower(r.formMethod))
	if r.hidesFormMethod {
		payload = strings.Repeat("1", 64<<10)
	}
	if !g.oneIn(3) {
		setBody(r, g.rarely(4, urlEncoded, urlEncoded+"; charset=utf-8", strings.ToUpper(urlEncoded), ""),
			"payload="+payload+"&"+g.rarely(3, "_method", "%5Fmethod", ".method", "_method=POST&_method")+"="+value)
		return
	}
	const part = "--b\r\nContent-Disposition: form-data; %s\r\n\r\n%s\r\n"
	name := g.rarely(3, `name="_method"`, "name=_method", `NAME="_method"`, `name="\_method"`, "name*=UTF-8''%5Fmethod", "\r\n name=_method")
	setBody(r, "multipart/form-data; boundary=b", fmt.Sprintf(part+part+"--b--\r\n", `name="payload"`, payload, name, value))
}

// setBody omits an empty contentType.
func setBody(r *Request, contentType, body string) {
	r.Body, r.Headers = body, append(r.Headers, fmt.Sprint("Content-Length: ", len(body)))
	if contentType != "" {
		r.Headers = append(r.Headers, "Content-Type: "+contentType)
	}
}

func (g grammar) addPreflight(r *Request, hasBody bool) {
	if isOptions := strings.EqualFold(r.Method, "OPTIONS"); isOptions && !g.oneIn(4) || g.oneIn(20) {
		r.announced = g.any("GET", "get", "POST", "HEAD")
		r.Headers = append(r.Headers, "Origin: https://other.example", "Access-Control-Request-Method: "+r.announced)
		r.isPreflight = isOptions && !hasBody
	}
}

// moveRoot, in one of n cases, puts another path in front of r's, which some applications remove.
func (g grammar) moveRoot(r *Request, n int) {
	if !g.oneIn(n) || !strings.HasPrefix(r.Target, "/") {
		return
	}
	root := "/" + strings.ReplaceAll(g.any(g.paths...), "{}", "7")
	first, _, _ := strings.Cut(root[1:], "/")
	r.isOrdinary = false
	switch g.random.IntN(7) {
	case 0:
		r.Target = "/" + r.Target
	case 1, 2, 3:
		r.Target = g.rarely(6, "//", "///", `/\`, `//\`) + g.rarely(4, first, "x", "x//"+first) + r.Target
	case 4:
		r.Target, r.Headers = root, append(r.Headers, g.any("X-Original-URL", "X-Rewrite-URL", "X_Original_URL")+": "+r.Target)
	default:
		r.Target, r.Headers = root+r.Target, append(r.Headers, g.rarely(3, "SCRIPT_NAME", "script_name", "Script-Name")+": "+root)
	}
}

// addOverride adds a method override to half of all POSTs, and to one in n other requests.
func (g grammar) addOverride(r *Request, n int) {
	if r.Method == http.MethodPost {
		n = 2
	}
	for more := g.oneIn(n); more; more = g.oneIn(10) {
		method := g.rarely(3, g.any("DELETE", "DELETE", "GET", "PUT"), "delete", "POST", "HEAD", "PUT, DELETE")
		r.isOrdinary = false // it may name two methods
		if g.oneIn(2) || strings.ContainsAny(r.Target, "?#") {
			name := g.rarely(3, "X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override", "X_HTTP_Method_Override")
			r.Headers = append(r.Headers, name+": "+method)
		} else {
			r.Target += "?" + g.rarely(4, "_method", "%5Fmethod", "_METHOD", "a=1&_method") + "=" + url.QueryEscape(method)
		}
	}
}

func (g grammar) adminHost() string {
	return g.rarely(2, "admin.test", "ADMIN.test", "admin.test.", "admin.test:80", "admin.test:", "admin.test:x", "admin.test:80:80", "[admin.test]")
}

func (g grammar) addCredentials(r *Request) {
	switch g.random.IntN(10) {
	case 0, 1:
		r.Headers, r.hasKey = append(r.Headers, "X-Api-Key: "+APIKey), true
	case 2:
		r.Headers = append(r.Headers, g.any("X-Api-Key: wrong", "Authorization: Basic c2VjcmV0", "Cookie: session=1"))
	}
}

// identityName returns a name that some server reads as identityHeader.
func (g grammar) identityName() string {
	return g.rarely(2, identityHeader, "x-caller-id", "X-CALLER-ID", "X_Caller_Id", "x_caller-id", "X.Caller.Id", "X-Caller~Id")
}

func (g grammar) addForgery(r *Request) {
	for g.oneIn(8) {
		name := g.identityName()
		r.Headers = append(r.Headers, name+": "+forgery)
		r.isOrdinary = r.isOrdinary && strings.EqualFold(name, identityHeader) // /v1/auth rejects other spellings
		if g.oneIn(4) {
			r.Headers = append(r.Headers, "Connection: "+g.any("", "keep-alive, ")+g.identityName())
		}
	}
}

// trailer returns a forged trailer line, which r may announce, or "".
func (g grammar) trailer(r *Request) string {
	if g.oneIn(2) {
		return ""
	}
	name := g.identityName()
	if !g.oneIn(3) {
		r.Headers = append(r.Headers, "Trailer: "+name)
	}
	return name + ": " + forgery + "\r\n"
}

func (g grammar) addBody(r *Request) (hasBody bool) {
	switch g.random.IntN(16) {
	case 0:
		r.Headers, r.Body = append(r.Headers, "Content-Length: 7"), "payload"
	case 1:
		r.Headers = append(r.Headers, "Transfer-Encoding: chunked")
		r.Body = "7\r\npayload\r\n0\r\n" + g.trailer(r) + "\r\n"
	case 2:
		r.Headers = append(r.Headers, "Content-Length: 0")
	}
	return r.Body != ""
}

// ambiguousParams matches the paths near a route with parameters that servers split differently.
var ambiguousParams = regexp.MustCompile(`(?i)^(.*(rgs|hops).*(%2f|%5c|\\|/;|/%20)|/;x/.*(rgs|hops))`)

func (g grammar) target() (target string, isOrdinary bool) {
	segments, hasDots := g.segments()
	var b strings.Builder
	for i, segment := range segments {
		separator := g.rarely(10, "/", "//", "%2F", "%2f", `\`, "%5C", "%252F", "/;x/")
		if i == 0 && separator[0] != '/' {
			separator = "/"
		}
		b.WriteString(separator + segment)
	}
	path := b.String() + g.rarely(6, "", "/", "//", ".json", "%20", "#x") + g.rarely(4, "", "?q=1", "?", "?/../x")
	switch form := g.rarely(6, "", "http://www.test", "http://admin.test", "HTTP://a.test:80", "http:",
		"http:http://www.test", "x:http://admin.test", "*", "www.test:80"); form {
	case "*", "www.test:80":
		return form, false
	default:
		isUnusual := strings.Contains(form, ":http:") || strings.HasPrefix(path, "//") ||
			strings.Contains(path, `\`) && form != "" || strings.Contains(path, "#")
		return form + path, !hasDots && !isUnusual && !ambiguousParams.MatchString(path)
	}
}

// segments returns a path to a handler or near one, with detours through dot segments.
func (g grammar) segments() (all []string, hasDots bool) {
	all = strings.Split(g.any(g.paths...), "/")
	for i := range all {
		if all[i] == "{}" {
			all[i] = g.rarely(2, "a", "report", "spent", "a.b", "a%2Fb", "a%2fitems%2fb", "%2Fa", "a%252Fb", `a\b`, "a%5Cb", ";x", "%20", "a%3Fb")
			continue
		}
		all[i] = g.respell(all[i])
	}
	for range [...]int{0, 0, 0, 1, 1, 1, 2, 3}[g.random.IntN(8)] {
		name := g.any("x", "x", "private", "api", "users", "v2", "b", "export", "")
		detours := [][]string{{g.dots(1)}, {g.dots(2)}, {name, g.dots(2)}, {g.dots(2), name}, {g.dots(2), g.dots(2), name}}
		all, hasDots = slices.Insert(all, g.random.IntN(len(all)+1), detours[g.random.IntN(len(detours))]...), true
	}
	return all, hasDots
}

func (g grammar) respell(name string) string {
	return g.rarely(8, name, strings.ToUpper(name), strings.ToUpper(name[:1])+name[1:], fmt.Sprintf("%%%02x%s", name[0], name[1:]),
		name+";v=1", name+"%3Bv", name+"%09")
}

func (g grammar) dots(n int) string {
	var dots strings.Builder
	for range n {
		dots.WriteString(g.rarely(3, ".", "%2e", "%2e", "%2E", "%252e"))
	}
	return dots.String() + g.rarely(10, "", ";", ";x", "%20", "%00")
}
