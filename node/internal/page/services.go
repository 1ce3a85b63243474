package page

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/recipes"
)

// readServicesAndDrains also returns the services that have only a drain order left.
func readServicesAndDrains(ctx context.Context, c *source) ([]recipes.ServiceInfo, error) {
	running, err := c.services()
	drained, drainErr := wiring.Of(c.Client).DrainedServices(ctx)
	all := slices.Clone(running)
	for _, name := range drained {
		if at, found := slices.BinarySearchFunc(all, name, func(v recipes.ServiceInfo, name string) int { return cmp.Compare(v.Name, name) }); !found {
			all = slices.Insert(all, at, recipes.ServiceInfo{Name: name})
		}
	}
	return all, cmp.Or(err, drainErr)
}

func fillServices(ctx context.Context, c *source, s Section, _ time.Time) (Section, error) {
	all, err := readServicesAndDrains(ctx, c)
	return addRows(s, all, func(v recipes.ServiceInfo) []Cell {
		var failing, idle, serving []string // in the order of the list
		withAddr := 0
		for _, in := range v.Instances {
			label := in.ID
			if in.Addr != recipes.NoAddr {
				label = in.Addr
				withAddr++
			}
			switch {
			case isFailing(in):
				failing = append(failing, label+" (failing)")
			case len(in.DrainedAs) > 0:
				idle = append(idle, label+" (drained)")
			case in.NotServing:
				idle = append(idle, label+" (not serving)")
			default:
				serving = append(serving, label)
			}
		}
		count := Fixed(fmt.Sprintf("%d of %d", v.Serving(), withAddr)).BadIf(v.Serving() == 0)
		if len(v.Instances) == 0 {
			count = numberCell(0, "none runs, but a drain is still in effect")
		} else if withAddr == 0 {
			count = numberCell(len(v.Instances), "no address")
		}
		link := detailURL("service", v.Name)
		instances := listCell(slices.Concat(failing, idle, serving), link).BadIf(len(failing) > 0)
		return []Cell{Text(v.Name).linkTo(link), count, instances, assignmentsCell(v.Name, c.hide.Assignments(v.Name, c.assignments()[v.Name]))}
	}), err
}

// isFailing reports whether an instance does not serve although neither its program nor an operator has decided that.
func isFailing(in recipes.Instance) bool { return in.Why != "" || in.Replaced }

// readInstances lists the instances by ID, so that a row stays under its button. Drain orders without a running instance
// come last.
func readInstances(ctx context.Context, c *recipes.Client, service string, v *view) (Section, error) {
	s := Section{ID: "instances", Title: "Service " + service, Heads: []string{"Instance", "Address", "Machine", "Health", "Drained"}}
	info, err := c.Service(service).Info(ctx)
	if err != nil {
		return s, err
	}
	orders, err := c.Service(service).Drained(ctx)
	operate := v.Operate && isRoutable(service)
	if operate {
		s.Heads = append(s.Heads, "Actions")
	}
	addRow := func(id string, addr, machine, health, drained Cell, b button) {
		s.Rows = append(s.Rows, []Cell{Text(id), addr, machine, health, drained, {buttons: []button{b}}}[:len(s.Heads)])
	}
	unused := slices.Clone(orders)
	for _, in := range info.Instances {
		isOwn := func(name string) bool {
			return slices.Contains(in.DrainedAs, name) || name == in.ID || name == in.Addr && name != recipes.NoAddr
		}
		drained, b := Text("no"), v.drainButton(service, in.ID)
		if len(in.DrainedAs) > 0 {
			drained, b = Text("yes"), undrainButton(service, in.ID)
		} else if at := slices.IndexFunc(orders, isOwn); at >= 0 {
			drained, b = Text("not yet", "it has not confirmed the drain"), undrainButton(service, orders[at])
		}
		addRow(in.ID, Text(in.Addr), v.machineCell(in.Node), healthCell(in), drained, b)
		unused = slices.DeleteFunc(unused, isOwn)
	}
	for _, name := range unused {
		addRow(name, Cell{}, Cell{}, Text("not running"), Text("yes", "also when it starts again"), undrainButton(service, name))
	}
	if len(info.Instances) > 0 && !slices.ContainsFunc(info.Instances, func(in recipes.Instance) bool { return !in.NotServing }) {
		s.Summary = Summary{"No instance serves.", true}
	} else if failing := v.markFailing(Cell{}, service, 1); failing.Bad {
		s.Summary = Summary{"It " + failing.Lines[0].Text, true}
	}
	return s, err
}

func healthCell(in recipes.Instance) Cell {
	switch {
	case in.Replaced:
		return Text("failing").BadIf(true, "a newer process has its address, and is not ready")
	case in.Why != "":
		return Text("failing").BadIf(true, in.Why)
	case in.NotServing:
		return Text("not serving")
	}
	return Text("healthy")
}

func instanceRoute(service, verb, instance string) string {
	return "v1/services/" + url.PathEscape(service) + "/" + verb + "?instance=" + url.QueryEscape(instance)
}

func (n Node) drainButton(service, instance string) button {
	name := truncate(instance)
	return button{Text: "Drain", Method: http.MethodPost, Route: instanceRoute(service, "drain", instance), Done: name + " is drained.",
		Question: "Drain the instance " + name + "? It gets no work until it is undrained, also after a restart.",
		Force:    fmt.Sprintf("%s registry drain --force %s %s", cmp.Or(n.Command, "peer"), problem.QuoteArg(service), problem.QuoteArg(instance))}
}

func undrainButton(service, instance string) button {
	return button{Text: "Undrain", Method: http.MethodPost, Route: instanceRoute(service, "undrain", instance), Done: truncate(instance) + " is no longer drained."}
}
