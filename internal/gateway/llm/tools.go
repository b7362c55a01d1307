package llm

import (
	"slices"
	"strings"
)

// BilledTools describes a request's tools that the provider runs and bills per use.
type BilledTools struct {
	// Searches reports whether the model may search the web.
	Searches bool

	// ImageModel is the model of the image generation tool, or empty without that tool.
	ImageModel string

	// Fallbacks are the models that may use the tools in place of the request's model.
	Fallbacks []string
}

// OpenAI's image tool and its default model.
const (
	imageTool         = "image_generation"
	defaultImageModel = "gpt-image-1"
)

// add adds the tools of another request in a batch.
func (t *BilledTools) add(other BilledTools) {
	t.Searches = t.Searches || other.Searches
	if t.ImageModel == "" {
		t.ImageModel = other.ImageModel
	}
}

// noteField reads a field of a tool, given its normalized name. A client's own tools have the type
// function, custom or none, whatever their name is.
func (t *BilledTools) noteField(name string, value cursor) {
	switch name {
	case "type":
		kind := value.readText()
		t.Searches = t.Searches || strings.Contains(kind, "web_search") // versions and vendors extend the name
		if kind == imageTool {
			t.ImageModel = defaultImageModel
		}
	case "googlesearch", "googlesearchretrieval", "enterprisewebsearch":
		t.Searches = t.Searches || value.peekByte() == '{'
	}
}

// readFallbacks reads a field that lists substitutes for the request's model.
func (r *requestParser) readFallbacks(name string) {
	earlier := r.models
	r.models = nil
	r.walk(&r.cursor, name, 0)
	found := r.models
	r.tools.Fallbacks, r.models = slices.Concat(r.tools.Fallbacks, found), earlier
	for _, model := range found {
		r.addModel(model)
	}
}
