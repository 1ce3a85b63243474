package node_test

import (
	"expvar"
	"flag"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/quorate/quorate/node"
)

// docs/linking.md lists what importing this package registers globally: names that may collide with the program's, and
// HTTP pages that may leak information.
func TestLinkingIsDocumented(t *testing.T) {
	b, err := os.ReadFile("../docs/linking.md")
	if err != nil {
		t.Fatal(err)
	}
	page := string(b)
	named := func(what, name string) {
		t.Helper()
		if !strings.Contains(page, "`"+name+"`") {
			t.Errorf("docs/linking.md does not name the %s %s", what, name)
		}
	}
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		if !strings.Contains(f.Path(), "/") {
			named("file", f.Path())
			named("protobuf package", string(f.Package()))
		}
		return true
	})
	start(t, node.Config{}) // which may add some
	expvar.Do(func(v expvar.KeyValue) {
		if v.Key != "cmdline" && v.Key != "memstats" { // expvar's own
			named("variable", v.Key)
		}
	})
	flag.VisitAll(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") {
			t.Errorf("there is a flag -%s", f.Name)
		}
	})
	for _, path := range []string{"/", "/debug/pprof/", "/debug/vars", "/debug/requests", "/debug/events", "/metrics", "/health", "/version", "/v3/kv/range"} {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		if _, pattern := http.DefaultServeMux.Handler(r); pattern != "" {
			named("page", path)
		}
	}
}
