package pairing

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"
)

const dialWait = 3 * time.Second

// Ask tries the code at the RPC address of an inviter. If the inviter's Allow asks a person, Ask waits for the
// decision. The error wraps ErrNobody if there was no connection, which means that no code was tried.
func Ask(ctx context.Context, at netip.AddrPort, code Code, q Request) (Grant, error) {
	c, err := (&net.Dialer{Timeout: dialWait}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return Grant{}, errors.Join(fmt.Errorf("%w: %w", ErrNobody, err), context.Cause(ctx))
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	g, err := exchange(c, code, q)
	if err != nil && ctx.Err() != nil {
		return Grant{}, context.Cause(ctx)
	}
	return g, err
}

func exchange(c net.Conn, code Code, q Request) (Grant, error) {
	c.SetDeadline(time.Now().Add(stepWait))
	q.Format, q.Name = format, printable(q.Name)
	var o offer
	err := send(c, magic, hello{Tag: code.tag(), Name: q.Name})
	if err == nil {
		err = receive(c, &o)
	}
	switch {
	case err != nil:
		return Grant{}, fmt.Errorf("%w: the service at %s does not support pairing: %w", ErrNobody, c.RemoteAddr(), err)
	case o.Refused != "":
		return Grant{}, refusal(o.Refused)
	}
	_, config, err := tlsConfigs(code, o.Salt)
	if err != nil {
		return Grant{}, err
	}
	t := tls.Client(c, config)
	var unverified *tls.CertificateVerificationError
	if err := t.Handshake(); errors.As(err, &unverified) {
		return Grant{}, ErrWrong
	} else if err != nil {
		return Grant{}, fmt.Errorf("the connection was lost: %w", err)
	}
	c.SetDeadline(time.Now().Add(Life + stepWait))
	var r reply
	if err = send(t, "", q); err == nil {
		err = receive(t, &r)
	}
	switch {
	case err != nil:
		return Grant{}, fmt.Errorf("the connection was lost: %w", err)
	case r.Format != format:
		return Grant{}, ErrVersion
	case r.Refused != "":
		return Grant{}, refusal(r.Refused)
	case q.Only != "" && r.Cluster != q.Only:
		return Grant{}, ErrOther
	}
	r.Name = printable(r.Name)
	return r.Grant, nil
}
