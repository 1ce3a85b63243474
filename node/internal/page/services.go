package page

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/quorate/quorate/recipes"
)

func fillServices(_ context.Context, c *source, s Section, _ time.Time) (Section, error) {
	all, err := c.services()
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
		if withAddr == 0 {
			count = numberCell(len(v.Instances), "no address")
		}
		link := detailURL("service", v.Name)
		instances := listCell(slices.Concat(failing, idle, serving), link).BadIf(len(failing) > 0)
		return []Cell{Text(v.Name).linkTo(link), count, instances, assignmentsCell(v.Name, c.assignments()[v.Name])}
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
	addRow := func(id string, addr, machine, health Cell, drained bool) {
		state := Text("no")
		if drained {
			state = Text("yes")
		}
		cells := []Cell{Text(id), addr, machine, health, state, {buttons: []button{drainButton(service, id, drained)}}}
		s.Rows = append(s.Rows, cells[:len(s.Heads)])
	}
	for _, in := range info.Instances {
		addRow(in.ID, Text(in.Addr), v.machineCell(in.Node), healthCell(in), len(in.DrainedAs) > 0)
		orders = slices.DeleteFunc(orders, func(name string) bool { return slices.Contains(in.DrainedAs, name) })
	}
	for _, name := range orders {
		addRow(name, Cell{}, Cell{}, Text("no instance follows this order"), true)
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

func drainButton(service, instance string, drained bool) button {
	route := func(verb string) string {
		return "v1/services/" + url.PathEscape(service) + "/" + verb + "?instance=" + url.QueryEscape(instance)
	}
	name := truncate(instance)
	if drained {
		return button{Text: "Undrain", Method: http.MethodPost, Route: route("undrain"), Done: name + " is no longer drained."}
	}
	return button{Text: "Drain", Method: http.MethodPost, Route: route("drain"), Done: name + " is drained.",
		Question: "Drain the instance " + name + "? It gets no work until it is undrained, also after a restart."}
}
