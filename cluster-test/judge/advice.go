package judge

import "github.com/quorate/quorate/cluster-test/history"

// The operation kinds of an operator who follows a problem's advice. Name is the problem's code.
const (
	AdviceShown    = "advised"  // the problem was shown; Item is its advice; Live: the site had not recovered
	AdviceFollowed = "followed" // Item is a command of that advice; No: it is missing or did not work
	ProblemCleared = "cured"    // OK: the problem cleared afterwards
)

// Advice checks scenes that provoke a problem and then follow its advice.
//
// It requires:
//   - Each printed command works unchanged.
//   - The problem clears.
func Advice(h []history.Op) Verdict {
	v := newVerdict(h)
	advised := map[string]history.Op{}
	for _, o := range h {
		switch {
		case o.Kind == AdviceShown && o.Result != history.OK:
			v.Missing = append(v.Missing, "the problem "+o.Name+" was not shown: "+o.Error)
		case o.Kind == AdviceShown:
			advised[o.Name] = o
		case o.Kind != AdviceFollowed && o.Kind != ProblemCleared:
		case o.Result == history.OK:
			v.count(o)
		case o.Kind == AdviceFollowed:
			v.addViolation("a printed command works as it stands", "%v, after %v", o, advised[o.Name])
		default:
			v.addViolation("who follows the advice ends the problem", "%v, after %v", o, advised[o.Name])
		}
	}
	return *v
}
