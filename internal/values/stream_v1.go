//go:build !goexperiment.jsonv2

package values

import "reflect"

func isStreamMarshaler(reflect.Type) bool   { return false }
func isStreamUnmarshaler(reflect.Type) bool { return false }
