// Package pairing lets one machine give its cluster's secret to another. An operator copies a code of twelve
// characters from the first machine to the second. The package depends on no node, and uses no file.
//
//	find    "quorate find 1\nK7"                   by UDP, to all neighbours; the code begins with K7
//	here    "quorate here 1\nK7 4781 ID"           the inviter's RPC port, and which invitation it is
//	hello   "quorate pair 1\n" {"tag","name"}      by TCP, to that port; each message is a line of JSON
//	offer   {"salt"} or {"refused"}                from here on the connection counts as a guess
//	        TLS 1.3 with certificates on both sides, signed by a CA that is derived from scrypt(code, salt)
//	request {"format","name","only"}
//	reply   a [Grant], or {"refused"}
//
// Nothing that is sent before TLS is trusted. The inviter shows its certificate to everybody, so an
// attacker can try codes offline. The attacker must find 45 bits, with one scrypt for each try, before
// the invitation expires. The salt makes precomputation useless. The accepting side sends nothing that
// depends on the secret part of the code until it has checked the inviter's certificate.
package pairing

import "errors"

// The errors of an exchange.
var (
	ErrMistyped         = errors.New("the code is mistyped")
	ErrNoInviter        = errors.New("no machine responds")
	ErrWrongCode        = errors.New("the code is wrong")
	ErrInvitationClosed = errors.New("the invitation is no longer valid")
	ErrDenied           = errors.New("the inviter denied the request")
	ErrOtherCluster     = errors.New("the inviter belongs to another cluster") // see Request.Only
	ErrVersion          = errors.New("the inviter runs a newer version")
)
