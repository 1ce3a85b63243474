package rules_test

import (
	"go/build"
	"slices"
	"testing"
)

// The rules touch no disk and no network: they import only what computes.
func TestRulesArePure(t *testing.T) {
	pure := []string{"bytes", "cmp", "crypto/rand", "crypto/sha256", "encoding/binary", "encoding/hex", "encoding/json", "errors", "fmt", "maps",
		"net/netip", "regexp", "slices", "strconv", "strings", "time", "unicode", "unicode/utf8", "github.com/quorate/quorate/internal/problem"}
	p, err := build.ImportDir(".", 0)
	if err != nil || len(p.Imports) == 0 {
		t.Fatalf("read the imports: %v", err)
	}
	for _, path := range p.Imports {
		if !slices.Contains(pure, path) {
			t.Errorf("the rules import %s; what needs a disk or a network belongs to the driver", path)
		}
	}
}
