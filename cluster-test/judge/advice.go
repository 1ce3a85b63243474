package judge

import "github.com/quorate/quorate/cluster-test/history"

// The kinds of steps of a person who follows advice. Name is the problem's code.
const (
	Advised  = "advised"  // the problem was shown; Item is what it says to do; Live: the site was not whole
	Followed = "followed" // Item is a command of that advice; No: it is missing or did not work
	Cured    = "cured"    // whether the problem went afterwards
)

// Advice judges scenes that provoke a problem and do what it says.
//
// It demands:
//   - Each printed command works as it stands.
//   - The problem goes.
func Advice(h []history.Op) Verdict {
	v := newVerdict(h)
	advised := map[string]history.Op{}
	for _, o := range h {
		switch {
		case o.Kind == Advised && o.Result != history.OK:
			v.Missing = append(v.Missing, "the problem "+o.Name+" was not shown: "+o.Error)
		case o.Kind == Advised:
			advised[o.Name] = o
		case o.Kind != Followed && o.Kind != Cured:
		case o.Result == history.OK:
			v.count(o)
		case o.Kind == Followed:
			v.broken("a printed command works as it stands", "%v, after %v", o, advised[o.Name])
		default:
			v.broken("who follows the advice ends the problem", "%v, after %v", o, advised[o.Name])
		}
	}
	return *v
}
