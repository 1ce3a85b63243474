package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A module is a linked module, or Go's standard library.
type module struct {
	name   string
	source string // how to get it
	root   string // its directory
	files  []string
}

// A listedPackage is a package as go list prints it.
type listedPackage struct {
	ImportPath, Dir, Root string
	DepOnly               bool // it is not named on the command line
	Module                *struct {
		Path, Version string
		Main          bool
		Replace       *struct{ Path, Version string }
	}
}

// linkedModules returns the modules that the packages in args link, sorted by name.
func linkedModules(ctx context.Context, args []string) ([]module, error) {
	var stderr bytes.Buffer
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-deps", "-json=ImportPath,Dir,Root,Module,DepOnly"}, args...)...)
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("ask go list for the linked packages: %w\n%sRun this in your program's module, where go build works", err, &stderr)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%q matches no package; name your program's main package, such as ./cmd/acme", args)
	}
	var packages []listedPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("read what go list has printed: %w", err)
		}
		packages = append(packages, p)
	}
	own := ownModuleDirs(packages)
	byName := map[string]module{}
	for _, p := range packages {
		m, foreign := p.module(own)
		if !foreign {
			continue
		}
		files, err := legalFiles(p.Dir, m.root)
		if err != nil {
			return nil, err
		}
		m.files = append(byName[m.name].files, files...)
		slices.Sort(m.files)
		m.files = slices.Compact(m.files)
		byName[m.name] = m
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b module) int { return strings.Compare(a.name, b.name) }), nil
}

// ownModuleDirs returns the root directories of the modules that contain the named packages. In a workspace, go list
// calls every module a main module.
func ownModuleDirs(packages []listedPackage) map[string]bool {
	own := map[string]bool{}
	for _, p := range packages {
		if p.DepOnly {
			continue
		}
		for dir := p.Dir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
			if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
				own[dir] = true
				break
			}
		}
	}
	return own
}

// module returns the package's module, without files. foreign is false for the program's own packages.
func (p listedPackage) module(own map[string]bool) (m module, foreign bool) {
	if p.Module == nil { // files that are named on the command line have no module either, and no root
		return module{name: "Go and its standard library", source: "https://go.dev/dl/", root: p.Root}, p.Root != ""
	}
	path, version := p.Module.Path, p.Module.Version
	m.name = strings.TrimSpace(path + " " + version)
	// go list does not name the directory of a module below vendor/, so the package's directory gives it.
	m.root = strings.TrimSuffix(p.Dir, filepath.FromSlash(strings.TrimPrefix(p.ImportPath, path)))
	if r := p.Module.Replace; r != nil {
		path, version = r.Path, r.Version
	}
	m.source = "go mod download " + path + "@" + version
	if version == "" {
		m.source = "a copy that the maker of this program keeps"
	}
	return m, !p.Module.Main || !own[m.root]
}

var legalName = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying|copyright|notice|patents)s?([._-].*)?$`)

// legalFiles returns the licences and notices in dir, and in each directory above it up to root. Code that a module
// has copied from elsewhere often has its licence beside it.
func legalFiles(dir, root string) (paths []string, err error) {
	for ; ; dir = filepath.Dir(dir) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if !e.IsDir() && legalName.MatchString(e.Name()) && filepath.Ext(e.Name()) != ".go" {
				paths = append(paths, filepath.Join(dir, e.Name()))
			}
		}
		if len(dir) <= len(root) {
			return paths, nil
		}
	}
}
