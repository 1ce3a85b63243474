package filekeys

import (
	"strings"
	"testing"
	"time"
)

// Keys and values are stored formats, and nodes of two versions share them.
func TestFormats(t *testing.T) {
	sum := strings.Repeat("ab", 32)
	r := Record{V: 1, Number: 2, Sum: sum, Size: 3, Files: 4, By: "n1", At: time.Unix(1_700_000_000, 0).UTC(), Node: "id", Put: "P"}
	for _, c := range [][2]string{
		{CurrentKey("x") + " " + PendingKey("x"), "/quorate/v1/files/x/now /quorate/v1/files/x/next"},
		{MachineKey("id") + " " + InventoryKey("id", "x"), "/quorate/v1/has/id /quorate/v1/has/id/x"},
		{Encode(r), `{"v":1,"number":2,"sum":"` + sum + `","size":3,"files":4,"by":"n1","at":"2023-11-14T22:13:20Z","node":"id","put":"P"}`},
		{Encode(Machine{V: 1, Name: "n1", RPC: "10.0.0.1:4781"}), `{"v":1,"name":"n1","rpc":"10.0.0.1:4781"}`},
		{Encode(Inventory{V: 1, Sums: []string{"a"}, Current: "a", Number: 2, Errors: map[string]FetchError{"b": {"no room", "P"}}}),
			`{"v":1,"sums":["a"],"current":"a","number":2,"wrong":{"b":{"why":"no room","put":"P"}}}`},
	} {
		if c[0] != c[1] {
			t.Errorf("%s, want %s", c[0], c[1])
		}
	}
	for value, want := range map[string]bool{
		Encode(r): true, `{"v":1,"number":3,"deleted":true,"later":1}`: true, `{"v":2,"sum":"` + sum + `"}`: false, `{"v":1}`: false,
		`{"v":1,"sum":"../x"}`: false, ``: false,
	} {
		if _, ok := ReadRecord([]byte(value)); ok != want {
			t.Errorf("%s is read: %t", value, ok)
		}
	}
}
