package command

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/reexec"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/vip"
)

func vipCommand(o Options) *cli.Command {
	return command(&cli.Command{
		Name: "vip", Usage: "hold a virtual IP whenever this process leads", ArgsUsage: "NAME ADDRESS... [-- CMD [ARG…]]",
		Description: "Joins the election NAME, and has the addresses on this machine while it leads. Run it\n" +
			"on each machine that may have them. An ADDRESS is IPv4 or IPv6, with a prefix length if\n" +
			"the device has no address in its subnet. The commands of election show who has the\n" +
			"addresses, and transfer them.\n\n" +
			"The kernel stops answering for the addresses before another machine can have them,\n" +
			"also if this process is killed or suspended. Without quorum no machine has them. The\n" +
			"command needs Linux 5.16, CAP_NET_ADMIN and CAP_NET_RAW, and exits with 78 otherwise.\n\n" +
			"CMD runs while this machine has the addresses, and gets PEER_LOCK_KEY, PEER_FENCE and\n" +
			"PEER_SOCKET. Before they move it gets TERM, and KILL after 5 s, or by the end of the\n" +
			"lease. When CMD exits on its own, they move, and this process exits with CMD's code.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "device", Usage: "put the addresses on `DEVICE`; by default the one that is in their subnet"},
			&cli.BoolFlag{Name: "wait-for-device", Usage: "if there is no such device yet, as before DHCP has answered, wait for it instead of exiting"},
			&cli.IntFlag{Name: "priority", Usage: "the waiting candidate with the highest `N` has the addresses next"},
			&cli.StringFlag{Name: "check", Usage: "leave the addresses to others while the health check `URL` fails: http://… or tcp://HOST:PORT"},
			&cli.DurationFlag{Name: "ttl", Usage: "if this process dies, another machine has the addresses after `D` (at least 500ms)", Value: vip.DefaultTTL},
			socketFlag(o),
		},
	}, runVIP)
}

func runVIP(c *call) error {
	name, err := c.name()
	if err != nil {
		return err
	}
	o, err := c.vipOptions()
	if err != nil {
		return err
	}
	var path string
	if len(c.line.Cmd) > 0 {
		if path, err = c.findCommand(); err != nil {
			return err
		}
		defer reexec.ReapOrphans()()
	}
	client, done, err := c.dial(c.ctx)
	if err != nil {
		return c.dialError(c.ctx, "campaign for the virtual IP "+quote(name), err)
	}
	defer done()
	var cmdErr error // the result of CMD, if it exited on its own
	if path != "" {
		o.While = func(ctx context.Context, t vip.Term) error {
			env := []string{"PEER_LOCK_KEY=" + t.Key(), "PEER_FENCE=" + strconv.FormatInt(t.Fence(), 10)}
			err := c.runJob(ctx, job{path: path, env: env, deadline: t.Deadline, ttl: o.TTL})
			if ctx.Err() != nil || errors.Is(err, recipes.ErrLost) { // CMD was terminated
				return nil
			}
			if failed, ok := errors.AsType[*exec.ExitError](err); ok {
				err = exit(statusCode(failed.Sys().(syscall.WaitStatus)))
			}
			cmdErr = err
			return recipes.ErrStandDown
		}
	}
	var p *problem.Error
	switch err := vip.Hold(c.ctx, client, name, o); {
	case err == nil:
		return cmdErr
	case errors.Is(err, vip.ErrAddress) && errors.As(err, &p):
		return c.usage(p.What, p.Why)
	case errors.Is(err, vip.ErrDevice) && errors.As(err, &p): // the network may still be coming up, so a restart can help
		return failure(codeError, p.What, p.Why,
			"add --wait-for-device if the network comes up later, or give --device one of those that this shows: ip -brief address")
	case errors.Is(err, vip.ErrUnsupported):
		return &codedError{codeConfig, err}
	default:
		return c.recipeError(err)
	}
}

func (c *call) vipOptions() (o vip.Options, err error) {
	if _, err := parseAddress(c.arg(0)); err == nil {
		return o, c.usage("NAME is the address "+c.arg(0), "the name of the election comes first, such as web")
	}
	o = vip.Options{
		Device:        c.flags.String("device"),
		WaitForDevice: c.flags.Bool("wait-for-device"),
		Priority:      c.flags.Int("priority"),
		Logger:        slog.New(vipLogHandler{c}),
	}
	for _, word := range c.line.Operands[1:] {
		p, err := parseAddress(word)
		if err != nil {
			return o, c.usage("ADDRESS is "+quote(word), err.Error())
		}
		o.Addresses = append(o.Addresses, p)
	}
	if c.flags.IsSet("device") && o.Device == "" {
		return o, c.usage("--device is empty", "an unset variable may be the cause")
	}
	if c.flags.IsSet("check") {
		var ok bool
		if o.Health, ok = probeOf(c.flags.String("check")); !ok {
			return o, c.usage("--check is "+quote(c.flags.String("check")), "it must have the form http://… or tcp://HOST:PORT")
		}
	}
	o.TTL, err = c.ttl(recipes.MinLockTTL)
	return o, err
}

// parseAddress reads an address, with or without the length of a prefix.
func parseAddress(word string) (netip.Prefix, error) {
	word = strings.TrimSpace(word)
	if word == "dev" || strings.Contains(word, "%") {
		return netip.Prefix{}, errors.New("the device is named by --device")
	}
	if a, err := netip.ParseAddr(word); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(word)
	if err != nil {
		return p, errors.New("it must have the form 10.0.0.100, 10.0.0.100/24 or fd00::100, each address a word of its own; a command follows --")
	}
	return p, nil
}

// vipLogHandler prints the log of package vip as notes.
type vipLogHandler struct{ c *call }

func (vipLogHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h vipLogHandler) WithAttrs([]slog.Attr) slog.Handler     { return h }
func (h vipLogHandler) WithGroup(string) slog.Handler          { return h }

func (h vipLogHandler) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "why" {
			text += ": " + printable(a.Value.String())
		} else {
			text += " (" + a.Key + " " + a.Value.String() + ")"
		}
		return true
	})
	h.c.logf("%s", text)
	return nil
}
