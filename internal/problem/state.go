package problem

import "strings"

var displayStates = map[string]string{
	"leads":                      "leader",
	"runs":                       "follower",
	"silent":                     "unreachable",
	"answers":                    "no leader",
	"copies the data":            "catching up",
	"not known to be up to date": "unconfirmed",
	"has left":                   "left",
	"is served":                  "proxy",
	"waits":                      "joining",
	"it has ended":               "member exited",
}

// DisplayState translates the State of a member into the usual terms. The states themselves are
// JSON values, and cannot change. Unknown states and any text after a semicolon are kept.
func DisplayState(state string) string {
	first, _, _ := strings.Cut(state, "; ")
	if term, ok := displayStates[first]; ok {
		return term + state[len(first):]
	}
	return state
}
