package manual

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// routesAt returns the recorded routes of a port, without their methods.
func routesAt(t *testing.T, port string) (all []string) {
	t.Helper()
	for _, words := range readSurface(t, "routes.txt") {
		if words[0] == port {
			all = append(all, words[len(words)-1])
		}
	}
	return all
}

// apiSection returns the text below a heading of api.md.
func apiSection(t *testing.T, heading string) string {
	t.Helper()
	_, text, _ := strings.Cut(read(t, reference+"api.md"), "\n## "+heading+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// openapi.yaml and api.md have exactly the routes of both HTTP ports. TestOpenAPIExamples checks
// the methods, because the record has POST for all routes of the API.
func TestHTTPRoutes(t *testing.T) {
	testtier.Process(t)
	for port, heading := range map[string]string{"api": "API routes", "admin": "Admin routes"} {
		var paths, routes []string
		for _, o := range readSpec(t).operations(t) {
			if o.port == port {
				paths, routes = append(paths, strings.TrimSuffix(o.path, "{route}")), append(routes, o.method+" "+o.path)
			}
		}
		wantSame(t, "openapi.yaml", paths, routesAt(t, port))
		wantSame(t, "api.md", findAll("`([A-Z]+ /[^`]*)`", apiSection(t, heading)), routes)
	}
}

// api.md has exactly the methods of gRPC.
func TestGRPCMethods(t *testing.T) {
	testtier.Process(t)
	var shown []string
	for _, row := range findAll("(?m)^\\| (`.*)", apiSection(t, "gRPC methods")) {
		names := findAll("`([^`]+)`", row)
		for _, method := range names[1:] {
			shown = append(shown, "/"+names[0]+"/"+method)
		}
	}
	wantSame(t, "api.md", shown, routesAt(t, "grpc"))
}

// redis.md names every command of the Redis port.
func TestRedisCommands(t *testing.T) {
	testtier.Process(t)
	page := read(t, reference+"redis.md")
	for _, name := range routesAt(t, "redis") {
		if !regexp.MustCompile("`" + regexp.QuoteMeta(name) + "[ `]").MatchString(page) {
			t.Errorf("redis.md lacks %s", name)
		}
	}
}

// api.md has the types of problems that the source has. No request can provoke them all, so the test reads the source.
func TestProblemTypes(t *testing.T) {
	testtier.Process(t)
	var source strings.Builder
	for _, dir := range []string{"../../transport", "../../internal"} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if path == "../../internal/policy" { // its field tables look alike
				return fs.SkipDir
			}
			if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
				source.WriteString(read(t, path))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	var shown []string
	for _, cell := range findAll(`(?m)^\| ([^|]*)`, apiSection(t, "Errors")) {
		shown = append(shown, findAll("`([^`]+)`", cell)...)
	}
	// In the source, the name of a type stands before its title, with at most its status between them.
	types := findAll(`"([a-z][a-z-]+)"\)?, (?:[\w.]*Status\w*, )?"[A-Z][A-Za-z]*,? `, source.String())
	for _, name := range shown {
		if strings.Contains(source.String(), `"`+name+`"`) && !slices.Contains(types, name) {
			types = append(types, name)
		}
	}
	wantSame(t, "api.md", shown, types)
}
