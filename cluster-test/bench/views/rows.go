//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	tableRows = 100_000
	sites     = 1000
	pageRows  = 50
	frameRate = 25 // of each camera; reads check it
)

type camera struct {
	Site, Serial, Name, URL string
	Added                   time.Time
	Enabled                 bool
	FPS                     int
}

type taggedCamera struct {
	camera
	Tags   []string
	Labels map[string]string
}

// A shape is a type of row.
type shape[T any] struct {
	name    string
	wrap    func(camera) T
	camera  func(*T) *camera
	unshare func(*T) // by hand, as a generated DeepCopy does

	pagePeer                         string // "" for the fastest
	pageLimit, getLimit, changeLimit float64
}

var flatShape = shape[camera]{
	name: "flat row", pageLimit: 0.7, getLimit: 1, changeLimit: 1.4,
	wrap:    func(c camera) camera { return c },
	camera:  func(c *camera) *camera { return c },
	unshare: func(*camera) {},
}

var nestedShape = shape[taggedCamera]{
	name: "nested row", pagePeer: copyingIndexer, pageLimit: 0.85, getLimit: 1.6, changeLimit: 1.7,
	wrap: func(c camera) taggedCamera {
		return taggedCamera{c, []string{"outdoor", "ptz"}, map[string]string{"floor": "2", "vendor": "acme"}}
	},
	camera:  func(c *taggedCamera) *camera { return &c.camera },
	unshare: func(c *taggedCamera) { c.Tags, c.Labels = slices.Clone(c.Tags), maps.Clone(c.Labels) },
}

// A write is a row as a watch delivers it.
type write struct {
	key   string
	value []byte
}

func keyOf(i int) string  { return fmt.Sprintf("cam-%012d", 7*i) }
func siteOf(i int) string { return fmt.Sprintf("site-%04d", i%sites) }

// write returns a version of row i. Each version has another site and another time.
func (s shape[T]) write(i, version int) write {
	scattered := i * 7919 % tableRows
	return write{keyOf(i), must(json.Marshal(s.wrap(camera{
		Site: siteOf(i + version), Serial: fmt.Sprintf("SN%010d", scattered), Name: fmt.Sprint("Camera ", i),
		URL: fmt.Sprintf("rtsp://camera-%d.example/main", i), Added: time.Unix(int64(1.7e9+scattered+version), 0).UTC(), Enabled: true, FPS: frameRate,
	})))}
}

// A store has a table with two indexes: by site and time, and by serial number.
type store struct {
	load  func([]write)
	get   func(key string) (fps int)
	page  func(site string) (rows int) // the newest of a site
	apply func(write)                  // until both indexes have it
}
