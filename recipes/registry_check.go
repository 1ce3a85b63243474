package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"
)

// A Check is a health check. The registering process runs it, and others see the result.
type Check struct {
	// Probe returns nil if all is well. Use [ProbeTCP], [ProbeHTTP], or a function of your own,
	// which should return by the end of ctx. Client.Close waits for it.
	Probe func(ctx context.Context) error

	// Interval between the starts of two probes. If zero, 3 s.
	Interval time.Duration

	// Timeout of a probe. If zero, 1 s; at most the Interval.
	Timeout time.Duration

	// FailureThreshold is how many probes in a row must fail before nobody picks the instance
	// any more. If zero, 3.
	FailureThreshold int

	// SuccessThreshold is how many probes in a row must succeed before it is picked again. If
	// zero, 1. The very first probe decides alone; until then nobody picks the instance.
	SuccessThreshold int
}

// ProbeTCP returns a probe that succeeds if it can connect to addr.
func ProbeTCP(addr string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

// ProbeHTTP returns a probe that succeeds if a GET of address gets a status from 200 to 299. It
// does not follow redirects. Its errors leave out the password and the query of address.
func ProbeHTTP(address string) func(context.Context) error {
	client := &http.Client{
		Transport:     &http.Transport{DisableKeepAlives: true}, // leave no connection open
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
		if err != nil {
			return redactURLError(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			return redactURLError(err)
		}
		resp.Body.Close()
		if resp.StatusCode < 200 || resp.StatusCode > 299 {
			return fmt.Errorf("GET %s: %s%s", redactURL(address), resp.Status, describeRedirect(resp))
		}
		return nil
	}
}

// redactURL hides the password and the query, which may hold a token.
func redactURL(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return "(invalid URL)"
	}
	if u.RawQuery != "" {
		u.RawQuery = "xxxxx"
	}
	u.Fragment = ""
	return u.Redacted()
}

func redactURLError(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return &url.Error{Op: e.Op, URL: redactURL(e.URL), Err: e.Err}
	}
	return err
}

// describeRedirect says where a redirect leads, without the parts that may be secret.
func describeRedirect(resp *http.Response) string {
	to, err := resp.Location()
	if err != nil || resp.StatusCode < 300 || resp.StatusCode > 399 {
		return ""
	}
	return ", a redirect to " + (&url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path}).String() + ", which the check does not follow"
}

// normalize returns c with its defaults.
func (c Check) normalize() (Check, error) {
	c.Interval = cmp.Or(c.Interval, 3*time.Second)
	c.Timeout = cmp.Or(c.Timeout, min(time.Second, c.Interval))
	c.FailureThreshold = cmp.Or(c.FailureThreshold, 3)
	c.SuccessThreshold = cmp.Or(c.SuccessThreshold, 1)
	why := ""
	switch {
	case c.Probe == nil:
		why = "it has no Probe"
	case c.Interval < 0 || c.Timeout < 0 || c.FailureThreshold < 0 || c.SuccessThreshold < 0:
		why = "a number in it is negative"
	case c.Timeout > c.Interval:
		why = fmt.Sprintf("its Timeout, %v, is longer than its Interval, %v", c.Timeout, c.Interval)
	default:
		return c, nil
	}
	return c, instanceError("the health check is invalid", why, "set only Probe to get the defaults")
}

// healthState is the result of the probes so far. It is a pure value.
type healthState struct {
	Check
	known     bool // whether there was a probe
	unhealthy bool
	streak    int // consecutive probes that contradict unhealthy
}

// record records the result of a probe, and reports whether the instance is unhealthy.
func (h *healthState) record(ok bool) bool {
	need := h.FailureThreshold
	if h.unhealthy {
		need = h.SuccessThreshold
	}
	h.streak++
	switch {
	case !h.known:
		h.known = true
		h.unhealthy = !ok
		h.streak = 0
	case ok != h.unhealthy:
		h.streak = 0
	case h.streak >= need:
		h.unhealthy, h.streak = !ok, 0
	}
	return h.unhealthy
}

// run probes until ctx is done. A probe that does not return in time has failed, and so have those that fall due
// meanwhile. When run returns, no probe is in flight.
func (h *healthState) run(ctx context.Context, report func(unhealthy bool, why error)) {
	runner := &healthRunner{check: h.Probe, timeout: h.Timeout}
	next := time.NewTicker(h.Interval)
	defer next.Stop()
	for ctx.Err() == nil {
		var why error
		if unhealthy := runner.probe(ctx); unhealthy != nil {
			why = unhealthy.cause
		}
		if ctx.Err() != nil {
			break
		}
		report(h.record(why == nil), why)
		select {
		case <-next.C:
		case <-ctx.Done():
		}
	}
	if runner.result != nil {
		<-runner.result
	}
}
