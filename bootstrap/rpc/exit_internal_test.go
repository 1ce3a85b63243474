package rpc

import (
	"net/http"
	"slices"
	"strings"
	"testing"
)

func TestParseExitRequest(t *testing.T) {
	const valid = `{"format":1,"since":1,"cluster":"c","node":"0123456789abcdef","leases":[1,-2]}`
	notice, status := parseRequest[exitRequest]([]byte(valid), "c")
	if status != http.StatusOK || notice.Node != "0123456789abcdef" || !slices.Equal(notice.Leases, []int64{1, -2}) {
		t.Errorf("%+v, %d", notice, status)
	}
	for body, want := range map[string]int{
		"":                           http.StatusBadRequest,
		"{}":                         http.StatusBadRequest,
		"[1]":                        http.StatusBadRequest,
		valid[:len(valid)-1]:         http.StatusBadRequest,
		swap(valid, `"c"`, `"d"`):    http.StatusForbidden,
		swap(valid, "-2", `"2"`):     http.StatusBadRequest,
		swap(valid, "-2", "1e30"):    http.StatusBadRequest,
		swap(valid, "0123", "../"):   http.StatusBadRequest,
		swap(valid, "1,", "9,"):      http.StatusOK, // newer, and readers of this version understand it
		swap(valid, `1,"c`, `9,"c`):  http.StatusBadRequest,
		swap(valid, `:1,"s`, `:0,"`): http.StatusBadRequest,
		strings.Replace(strings.Replace(valid, `:1,"s`, `:9,"s`, 1), `:1,"c`, `:9,"c`, 1): http.StatusUpgradeRequired,
	} {
		if _, status := parseRequest[exitRequest]([]byte(body), "c"); status != want {
			t.Errorf("%s: %d, not %d", body, status, want)
		}
	}
}

func swap(s, old, new string) string { return strings.Replace(s, old, new, 1) }
