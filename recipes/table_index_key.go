package recipes

import (
	"cmp"
	"encoding/binary"
	"math"
	"reflect"
	"strings"
	"time"
)

// IndexKey is what an Index can group or order by. Times compare as instants, strings byte by byte, and NaN is first.
type IndexKey interface {
	cmp.Ordered | ~bool | time.Time | ~[2]string | ~[3]string
}

// afterAllKeys sorts after each result of encodeIndexKey.
const afterAllKeys = "\xff"

// encodeIndexKey returns bytes that sort like k. Each result begins with a zero, and none is a prefix of another of its
// type. Cursors contain these bytes, and pass between builds, so they never change.
func encodeIndexKey[K IndexKey](k K) string {
	var buffer [64]byte
	return string(appendIndexKey(append(buffer[:0], 0), reflect.ValueOf(k)))
}

func appendIndexKey(b []byte, v reflect.Value) []byte {
	const sign = 1 << 63
	switch {
	case v.Kind() == reflect.String:
		return append(append(b, strings.ReplaceAll(v.String(), "\x00", "\x00\xff")...), 0, 1)
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			b = appendIndexKey(b, v.Index(i))
		}
		return b
	case v.Kind() == reflect.Bool && v.Bool():
		return append(b, 1)
	case v.Kind() == reflect.Bool:
		return append(b, 0)
	case v.CanInt():
		return binary.BigEndian.AppendUint64(b, uint64(v.Int())^sign)
	case v.CanUint():
		return binary.BigEndian.AppendUint64(b, v.Uint())
	case v.CanFloat() && math.IsNaN(v.Float()):
		return binary.BigEndian.AppendUint64(b, 0)
	case v.CanFloat() && v.Float() < 0:
		return binary.BigEndian.AppendUint64(b, ^math.Float64bits(v.Float()))
	case v.CanFloat():
		return binary.BigEndian.AppendUint64(b, math.Float64bits(v.Float())|sign) // so -0 equals 0
	}
	t, _ := reflect.TypeAssert[time.Time](v)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, uint64(t.Unix())^sign), uint32(t.Nanosecond()))
}
