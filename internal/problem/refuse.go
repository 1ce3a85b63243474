package problem

import "errors"

// Refuse returns an [Error] that wraps sentinel.
func Refuse(sentinel error, code, what, why, do string) error {
	return &Error{Problem: Problem{Code: code, What: what, Why: why, Do: ForSystem(do)}, Err: sentinel}
}

// RefuseCause is like Refuse, but also wraps cause.
func RefuseCause(sentinel, cause error, code, what, why, do string) error {
	return Refuse(errors.Join(sentinel, cause), code, what, why, do)
}
