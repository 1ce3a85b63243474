package problem

import "errors"

// Refuse builds the error that a person sees. errors.Is finds sentinel in it.
func Refuse(sentinel error, code, what, why, do string) error {
	return &Error{Problem: Problem{Code: code, What: what, Why: why, Do: do}, Err: sentinel}
}

// RefuseCause is Refuse for an error that has another one underneath. errors.Is finds both.
func RefuseCause(sentinel, cause error, code, what, why, do string) error {
	return Refuse(errors.Join(sentinel, cause), code, what, why, do)
}
