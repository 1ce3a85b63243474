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

const dialTimeout = 3 * time.Second

// RequestGrant tries the code at an inviter's RPC address, and waits for the decision of its Allow. The error wraps
// ErrNoInviter if there was no connection, which means that no code was tried.
func RequestGrant(ctx context.Context, at netip.AddrPort, code Code, req Request) (Grant, error) {
	c, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return Grant{}, errors.Join(fmt.Errorf("%w: %w", ErrNoInviter, err), context.Cause(ctx))
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	g, err := exchange(c, code, req)
	if err != nil && ctx.Err() != nil {
		return Grant{}, context.Cause(ctx)
	}
	return g, err
}

func exchange(c net.Conn, code Code, req Request) (Grant, error) {
	c.SetDeadline(time.Now().Add(exchangeTimeout))
	req.Format, req.Name = format, printable(req.Name)
	var o offer
	err := send(c, magic, hello{Tag: code.tag(), Name: req.Name})
	if err == nil {
		err = receive(c, &o)
	}
	switch {
	case err != nil:
		return Grant{}, fmt.Errorf("%w: the service at %s does not support pairing: %w", ErrNoInviter, c.RemoteAddr(), err)
	case o.Refused != "":
		return Grant{}, refusalError(o.Refused)
	}
	_, config, err := tlsConfigs(code, o.Salt)
	if err != nil {
		return Grant{}, err
	}
	t := tls.Client(c, config)
	var unverified *tls.CertificateVerificationError
	if err := t.Handshake(); errors.As(err, &unverified) {
		return Grant{}, ErrWrongCode
	} else if err != nil {
		return Grant{}, fmt.Errorf("the connection was lost: %w", err)
	}
	c.SetDeadline(time.Now().Add(TTL + exchangeTimeout))
	var r reply
	if err = send(t, "", req); err == nil {
		err = receive(t, &r)
	}
	switch {
	case err != nil:
		return Grant{}, fmt.Errorf("the connection was lost: %w", err)
	case r.Format != format:
		return Grant{}, ErrVersion
	case r.Refused != "":
		return Grant{}, refusalError(r.Refused)
	case req.Only != "" && r.Cluster != req.Only:
		return Grant{}, ErrOtherCluster
	}
	r.Name = printable(r.Name)
	return r.Grant, nil
}
