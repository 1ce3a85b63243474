package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate/quorate/internal/etcderr"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/internal/space"
	"github.com/quorate/quorate/internal/web"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

// errRequest is wrapped by the errors of requests that are not valid.
var errRequest = errors.New("request rejected")

func requestError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "request", What: what, Why: why, Do: do}, Err: errRequest}
}

var errTooLarge = &problem.Error{Problem: problem.Problem{
	Code: "too-large",
	What: "the body is too large",
	Why:  fmt.Sprintf("it has more than %d bytes", maxBody),
	Do:   "store the data elsewhere, and send its location",
}, Err: errRequest}

var errNeverSet = &problem.Error{Problem: problem.Problem{
	Code: "not-found",
	What: "the setting was never set",
	Why:  "perhaps it has another name",
	Do:   "check /v1/settings",
}, Err: errRequest}

// errNotRetryable is wrapped by the errors of requests that may have taken effect, and would take effect
// once more if they were sent again.
var errNotRetryable = errors.New("not safe to retry")

// markNotRetryable wraps err in errNotRetryable if the request may have taken effect. do tells the user how to find out
// whether it has.
func markNotRetryable(err error, do string) error {
	if !errors.Is(err, recipes.ErrUnknownOutcome) {
		return err
	}
	return &problem.Error{Problem: problem.Problem{
		Code: "unknown-outcome",
		What: "the request may have taken effect, or may still do so",
		Why:  err.Error(),
		Do:   do,
	}, Err: errNotRetryable}
}

// writeError responds with err as a problem.
func writeError(w http.ResponseWriter, err error) { writeErrorStatus(w, statusOf(err), err) }

// WriteRejection responds to a write that was rejected for overload or lack of space. For all other errors it sends
// nothing and returns false.
func WriteRejection(w http.ResponseWriter, err error) bool {
	if (!isOverloaded(err) && space.Cause(err) == nil) || errors.Is(err, recipes.ErrUnknownOutcome) {
		return false
	}
	writeError(w, err)
	return true
}

// isOverloaded reports whether an overloaded cluster refused the request, and no earlier try may have had an effect.
func isOverloaded(err error) bool {
	return etcderr.Busy(err) && !errors.Is(err, recipes.ErrUnknownOutcome)
}

func writeErrorStatus(w http.ResponseWriter, code int, err error) {
	if code == http.StatusServiceUnavailable && !errors.Is(err, errNotRetryable) {
		w.Header().Set("Retry-After", "1")
	}
	full, _ := etcderr.Full(err)
	web.WriteJSON(w, code, struct {
		problem.Problem
		Full string `json:"full,omitempty"`
	}{problemOf(err), full})
}

// statusOf returns 503 only if the same request may succeed later: clients and proxies repeat it then.
func statusOf(err error) int {
	var p *problem.Error
	switch {
	case err == errTooLarge, err == errKeyTooLarge:
		return http.StatusRequestEntityTooLarge
	case err == errNeverSet, err == errNoKey:
		return http.StatusNotFound
	case err == errReservedKey, errors.Is(err, rpctypes.ErrPermissionDenied):
		return http.StatusForbidden
	case err == errVersionMismatch:
		return http.StatusPreconditionFailed
	case err == errHoldLimit:
		return http.StatusServiceUnavailable
	case errors.Is(err, recipes.ErrLocked), errors.Is(err, recipes.ErrFinished), errors.Is(err, recipes.ErrDead):
		return http.StatusConflict
	case errors.Is(err, recipes.ErrLost):
		return http.StatusGone
	case errors.Is(err, recipes.ErrName), errors.Is(err, recipes.ErrOption), errors.Is(err, recipes.ErrValue),
		errors.Is(err, recipes.ErrInstance), errors.Is(err, recipes.ErrWeight), errors.Is(err, recipes.ErrTTL),
		errors.Is(err, setting.ErrRefused), errors.Is(err, errRequest):
		return http.StatusBadRequest
	case errors.Is(err, schedule.ErrNotFound), errors.Is(err, recipes.ErrNoSubscriber), errors.Is(err, recipes.ErrNoItem):
		return http.StatusNotFound
	case errors.Is(err, setting.ErrChanged), errors.Is(err, schedule.ErrRunning), errors.Is(err, recipes.ErrTaken):
		return http.StatusConflict
	case errors.Is(err, settingform.ErrNewer), errors.As(err, &p) && strings.HasSuffix(p.Code, "-format"): // only an update or a removal helps
		return http.StatusConflict
	case space.Cause(err) != nil:
		return http.StatusInsufficientStorage
	case etcderr.TooLarge(err):
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusServiceUnavailable
}

func problemOf(err error) problem.Problem {
	if full, p := etcderr.Full(err); full != "" {
		return p
	}
	var p *problem.Error
	switch {
	case etcderr.Corrupt(err) && !errors.Is(err, recipes.ErrUnknownOutcome):
		return etcderr.CorruptProblem()
	case isOverloaded(err):
		return etcderr.BusyProblem()
	case etcderr.TooLarge(err):
		return problem.Problem{
			Code: "too-large",
			What: "the value is too large",
			Why:  fmt.Sprintf("one write may have at most %d bytes, names included", maxWrite),
			Do:   errTooLarge.Do,
		}
	case errors.As(err, &p):
		return p.Problem
	case errors.Is(err, schedule.ErrNotFound):
		return problem.Problem{
			Code: "not-found",
			What: "no such schedule",
			Why:  "no process has run it yet",
			Do:   "check /v1/schedules, or start a program that runs it",
		}
	case errors.Is(err, schedule.ErrRunning):
		return problem.Problem{
			Code: "running",
			What: "the schedule was not removed",
			Why:  err.Error(),
			Do:   "stop these processes, which would create it again, and try again",
		}
	case errors.Is(err, setting.ErrChanged):
		return problem.Problem{
			Code: "changed",
			What: "the setting has a different version",
			Why:  err.Error(),
			Do:   "read it again, decide again, and send its new ETag",
		}
	case errors.Is(err, settingform.ErrNewer):
		return problem.Problem{Code: "setting-format", What: "the setting was not changed", Why: err.Error(), Do: "ask a node that has the newest version"}
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		return problem.Problem{Code: "denied", What: "the request is not allowed", Why: err.Error(), Do: "use the node's own socket"}
	}
	return problem.Problem{Code: "no-answer", What: "the cluster did not respond", Why: err.Error(), Do: "try again; peer status shows the node's state"}
}
