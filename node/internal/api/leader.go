package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
)

// leaderTimeout bounds a request for the leader. Load balancers do not wait much longer.
const leaderTimeout = 2 * time.Second

// writeName responds in one line, in the format of the leader-elector sidecar container.
func writeName(w http.ResponseWriter, code int, name string) {
	web.WriteJSONLine(w, code, struct {
		Name string `json:"name"`
	}{name})
}

func (a API) serveLeader(w http.ResponseWriter, r *http.Request) {
	leader, err := a.readLeader(w, r)
	switch {
	case errors.Is(err, recipes.ErrName):
		writeError(w, err)
	case err != nil || leader == nil:
		writeName(w, http.StatusServiceUnavailable, "")
	default:
		writeName(w, http.StatusOK, nameOf(*leader))
	}
}

// serveMe responds with 200 only if the leader belongs to this node. So it also works for callers that
// ignore the body, such as HAProxy's httpchk and keepalived's curl -f.
func (a API) serveMe(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	value := q.Get("value")
	if q.Has("value") && value == "" {
		writeError(w, requestError("?value= is empty", "an unset variable may be the cause", "give the value of this machine's candidate, or omit it"))
		return
	}
	leader, err := a.readLeader(w, r)
	switch {
	case errors.Is(err, recipes.ErrName):
		writeError(w, err)
	case err != nil || leader == nil:
		writeName(w, http.StatusServiceUnavailable, "")
	case a.isLocal(*leader, value):
		writeName(w, http.StatusOK, nameOf(*leader))
	default:
		writeName(w, http.StatusServiceUnavailable, nameOf(*leader))
	}
}

// readLeader does a linearizable read each time. With a cache, a watch that failed unnoticed would make load balancers
// send traffic to a dead machine indefinitely.
func (a API) readLeader(w http.ResponseWriter, r *http.Request) (*recipes.Candidate, error) {
	var e recipes.ElectionInfo
	err := a.withClient(w, r, leaderTimeout, func(ctx context.Context, c *recipes.Client) (err error) {
		e, err = c.Election(r.PathValue("name")).Info(ctx)
		return err
	})
	return e.Leader, err
}

// nameOf returns the leader's name: its value, or else its machine. A leader that ran `etcdctl
// elect` without a value has neither, so its key is the name.
func nameOf(leader recipes.Candidate) string {
	return cmp.Or(leader.Value, machineOf(leader.Owner), leader.Key)
}

// isLocal reports whether the leader belongs to this node: its process uses the node, or its value is
// the node's name. If value is given, only a leader of that name counts.
//
// Machines may share a host name, as newly installed single-board computers often do. So a name
// is ignored while another node has it too, and a node's ID always takes precedence over a
// machine's name.
func (a API) isLocal(leader recipes.Candidate, value string) bool {
	hasValue := value != ""
	switch {
	case hasValue && (value != a.Name || value != nameOf(leader)):
		return value == nameOf(leader)
	case leader.Node != "" && a.ID != nil && leader.Node == a.ID():
		return true
	}
	var others map[string]string
	if a.Others != nil {
		others = a.Others()
	}
	for _, name := range others {
		if name == a.Name {
			return false
		}
	}
	_, elsewhere := others[leader.Node]
	return hasValue || leader.Value == a.Name || (!elsewhere && machineOf(leader.Owner) == a.Name)
}

// machineOf returns an owner without its process ID: "box1" for "box1:4711".
func machineOf(owner string) string {
	if machine, pid, ok := strings.CutLast(owner, ":"); ok && machine != "" && strings.Trim(pid, "0123456789") == "" {
		return machine
	}
	return owner
}
