package console

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"net/http"
	"path"
)

// files are the page. They are served as they are, without a build step.
//
//go:embed static
var files embed.FS

// policy is the page's Content-Security-Policy: it may load its own files, and nothing else.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

type file struct {
	body        []byte
	contentType string
	etag        string
}

// pages are the files by name.
type pages map[string]file

// contentTypes returns the Content-Types by file extension. The operating system's table may differ.
func contentTypes() map[string]string {
	return map[string]string{
		".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8",
		".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
	}
}

func newPages() (pages, error) {
	list, err := files.ReadDir("static")
	if err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	all, kinds := pages{}, contentTypes()
	for _, e := range list {
		body, err := files.ReadFile("static/" + e.Name())
		if err != nil {
			return nil, fmt.Errorf("console: %w", err)
		}
		kind, ok := kinds[path.Ext(e.Name())]
		if !ok {
			return nil, fmt.Errorf("console: %s has an unsupported file type", e.Name())
		}
		sum := sha256.Sum256(body)
		all[e.Name()] = file{body, kind, `"` + hex.EncodeToString(sum[:12]) + `"`}
	}
	return all, nil
}

func (c *Console) servePage(w http.ResponseWriter, r *http.Request) { c.serveFile(w, r, "index.html") }

func (c *Console) serveStatic(w http.ResponseWriter, r *http.Request) {
	c.serveFile(w, r, r.PathValue("name"))
}

func (c *Console) serveFile(w http.ResponseWriter, r *http.Request, name string) {
	f, ok := c.pages[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	setSecurityHeaders(h)
	h.Set("Content-Type", f.contentType)
	h.Set("Cache-Control", "no-cache") // revalidate: another version of the node has another page
	h.Set("ETag", f.etag)
	if r.Header.Get("If-None-Match") == f.etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	_, _ = w.Write(f.body) // the client disconnected
}

// setSecurityHeaders sets the headers that keep other sites from using the page or its data.
func setSecurityHeaders(h http.Header) {
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}
