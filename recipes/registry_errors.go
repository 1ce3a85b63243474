package recipes

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/recipes/internal/line"
)

// Sentinel errors of the registry, for errors.Is.
var (
	// ErrInstance: an instance, or its health check, cannot be registered as it is.
	// Why: others cannot reach its address, a number is out of range, or it is too large.
	// Do: correct what the error names; nothing was registered or changed.
	ErrInstance = errors.New("instance not acceptable")

	// ErrNoInstance: nobody can be picked for a service.
	// Why: no instance is registered, or no registered instance serves.
	// Do: list the instances with `peer registry show NAME`.
	ErrNoInstance = errors.New("no instance")
)

func instanceError(what, why, do string) error {
	return &problem.Error{Problem: problem.Problem{Code: "instance", What: what, Why: why, Do: do}, Err: ErrInstance}
}

func noInstance(service, why string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "no-instance", What: fmt.Sprintf("no instance of service %q can be picked", service), Why: why,
		Do: "start one, or see who is registered: " + line.Service.Command("show", service),
	}, Err: ErrNoInstance}
}

// notRegistered is the error of a wait for a registration whose context has ended.
func (c *Client) notRegistered(ctx context.Context, r *Registration, began line.Instant) error {
	err, why, do := ctx.Err(), "the cluster is slow to answer", "wait longer"
	if c.overloaded(r.k, began) {
		why, do = "the cluster is overloaded: "+line.Overloaded, line.TryLater
	} else if s, _ := r.k.Look(); (s == nil || !s.IsLive()) && !c.engine.Slow(began) && c.engine.Clock.Now()-began >= line.Instant(line.Silence) {
		err, why, do = errors.Join(err, ErrNoQuorum), "no majority of the members answers"+c.engine.WhoIsMissing(), "see who is missing: peer status"
	}
	return &problem.Error{Problem: problem.Problem{
		Code: "not-registered",
		What: fmt.Sprintf("%s was not registered before the caller's context ended (%v)", r.id, ctx.Err()),
		Why:  why, Do: do,
	}, Err: err}
}

func registrationClosed(id string) error {
	return &problem.Error{Problem: problem.Problem{
		Code: "deregistered", What: id + " is not registered", Why: "the registration was closed", Do: "register it again",
	}, Err: ErrClosed}
}
