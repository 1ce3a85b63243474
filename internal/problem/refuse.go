package problem

import "errors"

// Refuse returns an [Error] that wraps sentinel. Its texts may contain the constants of package field.
func Refuse(sentinel error, code, what, why, do string) error {
	do = ForSystem(do)
	return &Error{
		Problem: Problem{Code: code, What: Unmark(what), Why: Unmark(why), Do: Unmark(do)},
		Err:     sentinel,
		marked:  Problem{What: what, Why: why, Do: do},
	}
}

// RefuseCause is like Refuse, but also wraps cause.
func RefuseCause(sentinel, cause error, code, what, why, do string) error {
	return Refuse(errors.Join(sentinel, cause), code, what, why, do)
}
