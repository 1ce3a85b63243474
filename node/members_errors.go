package node

func refused(code, what, why, do string) error {
	return &Error{Problem: Problem{Code: code, What: what, Why: why, Do: do}, Err: ErrMembers}
}

func alone(why string) error {
	return refused("node-alone", "this node is alone", why, "to make it a node of a cluster, set join in its configuration")
}

// notMember is the error for a change that a client cannot make.
func notMember(why string) error {
	return refused("node-client", "this node is a client", why, "run the command on the machine that you mean, or drop Client from the configuration of this one")
}
