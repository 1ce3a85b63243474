//go:build goexperiment.jsonv2

package values

import (
	"encoding/json/v2"
	"reflect"
)

// Since Go 1.27, package json also calls the methods of its version 2.

func isStreamMarshaler(t reflect.Type) bool   { return implements[json.MarshalerTo](t) }
func isStreamUnmarshaler(t reflect.Type) bool { return implements[json.UnmarshalerFrom](t) }
