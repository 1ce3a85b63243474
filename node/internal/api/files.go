package api

import (
	_ "embed"
	"encoding/json"
	"maps"
	"reflect"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/recipes"
)

// Guard returns a transaction condition that is true while the hold with that ID is still held.
func (hs *Holds) Guard(id string) (clientv3.Cmp, error) {
	switch what, _ := hs.byID.Load(id); h := what.(type) {
	case *hold:
		return h.held.Guard(), nil
	case *item:
		return h.guard.Guard(), nil
	}
	return clientv3.Cmp{}, errNotHeld
}

// filesPaths describes the routes of package files.
//
//go:embed openapi_files.json
var filesPaths []byte

func describeFiles(paths, schemas object) error {
	var own map[string]object
	if err := json.Unmarshal(filesPaths, &own); err != nil {
		return err
	}
	for path, operations := range own {
		maps.Copy(child(paths, path), operations)
		fill(child(paths, path), "parameters", []any{ref("parameters/name")})
	}
	schemas["FilesVersion"] = schemaOf(reflect.TypeFor[recipes.FilesVersion]())
	return nil
}
