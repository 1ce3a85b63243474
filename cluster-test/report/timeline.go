package report

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/quorate/quorate/cluster-test/history"
	"github.com/quorate/quorate/cluster-test/judge"
)

// A timeline is a drawing of a Run: a lane for each recipe of each node, with the
// faults as bands and the operations as dots, the higher the longer they took.
type timeline struct {
	Name          string
	Width, Height int
	Lanes         []lane
	Bands         []band
	Ticks         []tick
	Dots          []dots
	Marks         []mark
}

type lane struct {
	Node, Recipe string
	Y            int
	First        bool // of its node
}

type band struct {
	X, Width          float64
	Y, Height         int
	Kind, Class, Text string
}

type tick struct {
	X    int
	Text string
}

// dots are all of one class, as a path.
type dots struct{ Class, Path string }

type mark struct {
	X, Y float64
	Text string
}

const (
	laneHeight = 22
	laneGap    = 12 // between nodes, and above the first
	axis       = 18
)

func draw(r Run) timeline {
	from, to := span(r.History)
	// It fills the page, and can be scrolled where that would be too little to see.
	perSecond := max(6, 1080e9/float64(max(to-from, 1)))
	x := func(at int64) float64 { return float64(at-from) / 1e9 * perSecond }
	t := timeline{Name: r.Name, Width: int(x(to)) + 20, Height: axis}
	nodes := nodesOf(r.History)
	lanes := map[[2]string]int{}
	top := map[string]int{}
	for _, n := range nodes {
		t.Height += laneGap
		top[n] = t.Height
		for i, p := range r.Parts {
			lanes[[2]string{n, p.Recipe}] = t.Height
			t.Lanes = append(t.Lanes, lane{n, p.Recipe, t.Height, i == 0})
			t.Height += laneHeight
		}
	}
	for s := 0; x(from+int64(s)*1e9) < float64(t.Width); s += 10 {
		t.Ticks = append(t.Ticks, tick{int(x(from + int64(s)*1e9)), fmt.Sprintf("%d:%02d", s/60, s%60)})
	}
	for _, o := range r.History {
		if o.Kind != judge.Fault {
			continue
		}
		b := band{X: x(o.Call), Width: max(2, x(o.Return)-x(o.Call)), Y: top[node(o)] - laneGap, Height: len(r.Parts)*laneHeight + laneGap, Kind: o.Item, Class: "fault"}
		if len(o.Items) > 0 {
			b.Y, b.Height = axis, t.Height-axis
		}
		b.Text = fmt.Sprintf("%s: %s for %.1f s", o.Item, o.Name, float64(o.Return-o.Call)/1e9)
		if o.Result != history.OK {
			b.Class, b.Text = "fault dull", b.Text+", without effect: "+o.Error
		}
		t.Bands = append(t.Bands, b)
	}
	y := func(o history.Op) (float64, bool) {
		at, ok := lanes[[2]string{node(o), o.Recipe}]
		return float64(at+laneHeight) - 2 - height(o), ok
	}
	t.Dots = scatter(r.History, x, y)
	for _, p := range r.Parts {
		for _, v := range p.Verdict.Violations {
			o := v.Op
			o.Recipe = p.Recipe
			at, ok := y(o)
			if !ok { // of no lane: above all
				at = axis
			}
			t.Marks = append(t.Marks, mark{x(max(o.Call, o.Return, from)), at, v.String()})
		}
	}
	return t
}

// scatter places one dot a pixel for what went well, and a dot for everything that
// did not.
func scatter(h []history.Op, x func(int64) float64, y func(history.Op) (float64, bool)) []dots {
	type place struct {
		class string
		x, y  int
	}
	drawn := map[place]bool{}
	paths := map[string]*strings.Builder{}
	for _, o := range h {
		at, ok := y(o)
		if !ok || o.Recipe == "" {
			continue
		}
		class := string(o.Result)
		if class == "" {
			class = "cut"
		}
		p := place{class, int(2 * x(max(o.Call, o.Return))), int(2 * at)}
		if o.Result == history.OK {
			p.x, p.y = p.x/4*4, p.y/4*4
		}
		if drawn[p] {
			continue
		}
		drawn[p] = true
		if paths[class] == nil {
			paths[class] = &strings.Builder{}
		}
		fmt.Fprintf(paths[class], "M%g %gh0", float64(p.x)/2, float64(p.y)/2)
	}
	var all []dots
	for _, class := range []string{"ok", "no", "cut", "unknown", "wrong"} { // the worst are on top
		if b := paths[class]; b != nil {
			all = append(all, dots{class, b.String()})
		}
	}
	return all
}

// height is 0 for a millisecond and less, and the lane's for ten seconds.
func height(o history.Op) float64 {
	if o.Return <= o.Call {
		return 0
	}
	ms := float64(o.Return-o.Call) / 1e6
	return min(max(math.Log10(ms), 0), 4) / 4 * (laneHeight - 5)
}

func span(h []history.Op) (from, to int64) {
	if len(h) == 0 {
		return 0, 0
	}
	from = h[0].Call
	for _, o := range h {
		to = max(to, o.Call, o.Return)
	}
	return from, to
}

// node is the machine of a process, whose processes all share one lane.
func node(o history.Op) string {
	name := o.Process
	if o.Kind == judge.Fault {
		name = o.Name
	}
	name, _, _ = strings.Cut(name, ".")
	return name
}

func nodesOf(h []history.Op) (names []string) {
	for _, o := range h {
		if n, _, lives := strings.Cut(o.Process, "."); lives && !slices.Contains(names, n) {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	return names
}
