package judge

import (
	"testing"
)

func TestKeys(t *testing.T) {
	store := ops(op("a", StoreContents, 5, 6, n(5), items("4 k v")), op("a", StoreContents, 7, 8, n(9)))
	const sum = "what a reader was told, added up, is the store"
	runCases(t, Keys, []testCase{
		{"told all", concat(store, ops(op("a", CacheUpdate, 6, 6, n(5), live, items("4 k v")), op("a", CacheUpdate, 8, 8, n(9), live))), ""},
		{"nobody knows the store", concat(store, ops(op("a", CacheUpdate, 6, 6, n(4), live))), ""},
		{"a key is missing", concat(store, ops(op("a", CacheUpdate, 6, 6, n(5), live))), sum},
		{"an old value", concat(store, ops(op("a", CacheUpdate, 6, 6, n(5), live, items("3 k u")))), sum},
		{"not told of a deletion", concat(store, ops(op("a", CacheUpdate, 8, 8, n(9), live, items("4 k v")))), sum},
		{"it goes back", ops(op("a", CacheUpdate, 6, 6, n(5)), op("b", CacheUpdate, 7, 7, n(4)), op("a", CacheUpdate, 8, 8, n(4))), "a copy of keys never goes back"},
	})
}
