package node

// show tells the node that g guards it. If that fails, the only effect is that the node cannot
// report the guard's end as a problem.
func (g *Guard) show() {
	if g.shown == nil {
		g.shown = g.dir.ShowGuard()
	}
}

// lookForGuard returns a problem if this node had a guard and that guard is gone.
func (n *Node) lookForGuard() *Problem {
	now, err := n.dir.Guarded()
	if now {
		n.guarded = true
	}
	if now || err != nil || !n.guarded {
		return nil
	}
	return &Problem{Code: "guard-gone", What: "this program is no longer guarded",
		Why: "its peer guard has ended; if the program dies, its locks stay held until the TTL is over",
		Do:  "restart the program under peer guard when it suits you"}
}
