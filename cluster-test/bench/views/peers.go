//go:build linux

package main

import (
	"encoding/json"
	"math"
	"slices"
	"strings"

	"github.com/cilium/statedb"
	"github.com/cilium/statedb/index"
	memdb "github.com/hashicorp/go-memdb"
	"k8s.io/client-go/tools/cache"
)

const (
	goMemdb        = "go-memdb"
	stateDB        = "statedb"
	sharingIndexer = "client-go"
	copyingIndexer = "client-go with a copy"
)

// An object is what the peers store, since they need the key in the row.
type object[T any] struct {
	ID    string
	Value T
}

func (*object[T]) TableHeader() []string { return nil }
func (*object[T]) TableRow() []string    { return nil }

func decode[T any](w write) *object[T] {
	o := &object[T]{ID: strings.Clone(w.key)}
	must(0, json.Unmarshal(w.value, &o.Value))
	return o
}

func (s shape[T]) cameraOf(o any) *camera { return s.camera(&o.(*object[T]).Value) }

// A memdbIndex is an index of go-memdb that needs no reflection.
type memdbIndex func(any) []byte

func (f memdbIndex) FromObject(o any) (bool, []byte, error)     { return true, f(o), nil }
func (f memdbIndex) PrefixFromArgs(args ...any) ([]byte, error) { return f.FromArgs(args...) }
func (f memdbIndex) FromArgs(args ...any) ([]byte, error) {
	return []byte(args[0].(string) + "\x00"), nil
}

func (s shape[T]) newMemdb() store {
	db := must(memdb.NewMemDB(&memdb.DBSchema{Tables: map[string]*memdb.TableSchema{"c": {Name: "c", Indexes: map[string]*memdb.IndexSchema{
		"id":     {Name: "id", Unique: true, Indexer: memdbIndex(func(o any) []byte { return []byte(o.(*object[T]).ID + "\x00") })},
		"serial": {Name: "serial", Indexer: memdbIndex(func(o any) []byte { return []byte(s.cameraOf(o).Serial + "\x00") })},
		"site": {Name: "site", Indexer: memdbIndex(func(o any) []byte {
			return append([]byte(s.cameraOf(o).Site+"\x00"), index.Int64(s.cameraOf(o).Added.UnixNano())...)
		})},
	}}}}))
	insert := func(writes []write) {
		tx := db.Txn(true)
		for _, w := range writes {
			must(0, tx.Insert("c", decode[T](w)))
		}
		tx.Commit()
	}
	return store{
		load: insert, apply: func(w write) { insert([]write{w}) },
		get: func(key string) int { return s.cameraOf(must(db.Txn(false).First("c", "id", key))).FPS },
		page: func(site string) int {
			page, rows := make([]*object[T], 0, pageRows), must(db.Txn(false).GetReverse("c", "site_prefix", site))
			for o := rows.Next(); o != nil && len(page) < pageRows; o = rows.Next() {
				page = append(page, o.(*object[T]))
			}
			return len(page)
		},
	}
}

func (s shape[T]) newStateDB() store {
	by := func(name string, unique bool, key func(*object[T]) index.Key) statedb.Index[*object[T], string] {
		return statedb.Index[*object[T], string]{
			Name: name, Unique: unique, FromKey: index.String, FromObject: func(o *object[T]) index.KeySet { return index.NewKeySet(key(o)) },
		}
	}
	byID := by("id", true, func(o *object[T]) index.Key { return index.String(o.ID) })
	bySerial := by("serial", false, func(o *object[T]) index.Key { return index.String(s.cameraOf(o).Serial) })
	bySite := by("site", false, func(o *object[T]) index.Key { // its queries only ascend
		return append([]byte(s.cameraOf(o).Site+"/"), index.Int64(math.MaxInt64-s.cameraOf(o).Added.UnixNano())...)
	})
	db := statedb.New()
	table := must(statedb.NewTable(db, "c", byID, bySerial, bySite))
	insert := func(writes []write) {
		tx := db.WriteTxn(table)
		for _, w := range writes {
			_, _, err := table.Insert(tx, decode[T](w))
			must(0, err)
		}
		tx.Commit()
	}
	return store{
		load: insert, apply: func(w write) { insert([]write{w}) },
		get: func(key string) int {
			o, _, _ := table.Get(db.ReadTxn(), byID.Query(key))
			return s.cameraOf(o).FPS
		},
		page: func(site string) int {
			page := make([]*object[T], 0, pageRows)
			for o := range table.Prefix(db.ReadTxn(), bySite.Query(site+"/")) {
				if page = append(page, o); len(page) == pageRows {
					break
				}
			}
			return len(page)
		},
	}
}

// newIndexer returns client-go's store. If copies is set, it copies what it returns, as controller-runtime does.
func (s shape[T]) newIndexer(copies bool) store {
	x := cache.NewIndexer(func(o any) (string, error) { return o.(*object[T]).ID, nil }, cache.Indexers{
		"site":   func(o any) ([]string, error) { return []string{s.cameraOf(o).Site}, nil },
		"serial": func(o any) ([]string, error) { return []string{s.cameraOf(o).Serial}, nil },
	})
	give := func(o *object[T]) *object[T] {
		if copies {
			o = new(*o)
			s.unshare(&o.Value)
		}
		return o
	}
	return store{
		load: func(writes []write) {
			all := make([]any, len(writes))
			for i, w := range writes {
				all[i] = decode[T](w)
			}
			must(0, x.Replace(all, ""))
		},
		apply: func(w write) { must(0, x.Update(decode[T](w))) },
		get: func(key string) int {
			o, _, _ := x.GetByKey(key)
			return s.cameraOf(give(o.(*object[T]))).FPS
		},
		page: func(site string) int { // it has no order, so the caller sorts the site's rows
			all := must(x.ByIndex("site", site))
			slices.SortFunc(all, func(a, b any) int { return s.cameraOf(b).Added.Compare(s.cameraOf(a).Added) })
			for i, o := range all[:pageRows] {
				all[i] = give(o.(*object[T]))
			}
			return len(all[:pageRows])
		},
	}
}
