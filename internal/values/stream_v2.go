//go:build goexperiment.jsonv2

package values

import (
	"encoding/json/v2"
	"reflect"
)

// Package json also calls the methods of its version 2, unless GOEXPERIMENT has nojsonv2.

func isStreamMarshaler(t reflect.Type) bool   { return implements[json.MarshalerTo](t) }
func isStreamUnmarshaler(t reflect.Type) bool { return implements[json.UnmarshalerFrom](t) }
