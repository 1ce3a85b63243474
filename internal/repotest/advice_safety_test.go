package repotest

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// manualEditAdvice matches advice to change a node's data without a command of peer. Such advice loses the pairing, or makes
// an empty store that gives out locks which others hold.
var manualEditAdvice = regexp.MustCompile(`(?i)\b(empty|delete|remove|move|wipe|erase|put back) ` +
	`(the|its|their|that|this|both)( node's| member's| other)? (data director|director(y|ies) of|log\b|other\b,)` +
	`|an empty data director|directory aside (and|,)|(set|edit|change) [^;.]{0,30} in (its |the )?state\.json|\b(rm -r\w*|mv) \S*(/var/lib/peer|/etcd|/wal|%s)`)

func TestNoAdviceToChangeDataByHand(t *testing.T) {
	for _, old := range []string{"move the data directory aside and restore a snapshot", "or give the node an empty data directory",
		`set "starts" to 7 in its state.json`,
		"empty the data directories of all its nodes", "mkdir -pm 0700 %s && mv %s %s", "$ rm -rf /var/lib/peer/etcd"} {
		if !manualEditAdvice.MatchString(old) {
			t.Errorf("%q would pass", old)
		}
	}
	texts := 0
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			if err == nil && (d.Name() == ".git" || d.Name() == "cluster-test" || d.Name() == "nodetest") {
				return filepath.SkipDir
			}
			return err
		}
		for _, text := range userVisibleTexts(t, path) {
			texts++
			if manualEditAdvice.MatchString(text) {
				t.Errorf("%s: %q", path, manualEditAdvice.FindString(text))
			}
		}
		return nil
	})
	if err != nil || texts < 1000 {
		t.Fatalf("%d texts were read: %v", texts, err)
	}
}

// userVisibleTexts returns a page's text, or the string literals of a product source file.
func userVisibleTexts(t *testing.T, path string) (texts []string) {
	page := strings.HasSuffix(path, ".md") && !strings.HasSuffix(path, "DESIGN.md")
	if !page && (!strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go")) {
		return nil
	}
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if page {
		return []string{strings.Join(strings.Fields(string(source)), " ")}
	}
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
	for {
		switch _, kind, text := s.Scan(); kind {
		case token.EOF:
			return texts
		case token.STRING:
			texts = append(texts, text)
		}
	}
}
