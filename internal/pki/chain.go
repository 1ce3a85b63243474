package pki

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/quorate/quorate/internal/problem"
)

// A chain runs from a leaf to the root that it was verified against.
type chain []*x509.Certificate

// findChain looks for a chain that allows the use; nil if there is none. It prefers one valid at now but accepts one
// that is valid at any time, because a wrong signature and a wrong clock are separate faults. If a whole chain is ever
// valid, it is valid at the start time of one of its certificates. So findChain tries those times.
func findChain(certs, roots []*x509.Certificate, u x509.ExtKeyUsage, now time.Time) chain {
	opts := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{u},
	}
	times := []time.Time{now, certs[0].NotBefore}
	for _, c := range roots {
		opts.Roots.AddCert(c)
		times = append(times, c.NotBefore)
	}
	for _, c := range certs[1:] {
		opts.Intermediates.AddCert(c)
		times = append(times, c.NotBefore)
	}
	for _, t := range times {
		opts.CurrentTime = t
		if chains, err := certs[0].Verify(opts); err == nil {
			return chains[0]
		}
	}
	return nil
}

// notAfter returns the earliest expiry in the chain.
func (c chain) notAfter() time.Time {
	end := c[0].NotAfter
	for _, cert := range c[1:] {
		if cert.NotAfter.Before(end) {
			end = cert.NotAfter
		}
	}
	return end
}

// expiryWarning is how long before a chain's expiry a problem is shown. For a short-lived chain it is a
// tenth of the lifetime.
const expiryWarning = 30 * 24 * time.Hour

// checkDates returns a problem if the chain of the certificate in file is invalid at now, or expires soon.
func (c chain) checkDates(file string, now time.Time) (problem.Problem, bool) {
	for i, cert := range c {
		which, where := file, "replace the file; it is read at the next connection"
		if i > 0 {
			which = fmt.Sprintf("%q, which signed %s,", cert.Subject, file)
			where = "replace the CA's certificate on all members and restart them one by one"
		}
		lifetime := cert.NotAfter.Sub(cert.NotBefore)
		clock := fmt.Sprintf("the clock of this machine shows %s", now.UTC().Format(time.DateTime))
		switch {
		case now.Before(cert.NotBefore):
			return problem.Problem{Code: "cert-not-yet-valid",
				What: fmt.Sprintf("%s is not valid before %s", which, cert.NotBefore.UTC().Format(time.DateTime)),
				Why:  clock,
				Do:   "if the clock is wrong set it (`timedatectl`), otherwise " + where}, true
		case now.After(cert.NotAfter):
			return problem.Problem{Code: "cert-expired",
				What: fmt.Sprintf("%s expired on %s", which, cert.NotAfter.UTC().Format(time.DateTime)),
				Why:  clock,
				Do:   "if the clock is wrong set it (`timedatectl`), otherwise " + where}, true
		case now.Add(min(expiryWarning, lifetime/10)).After(cert.NotAfter):
			return problem.Problem{Code: "cert-expires-soon",
				What: fmt.Sprintf("%s expires on %s", which, cert.NotAfter.UTC().Format(time.DateTime)),
				Why:  clock,
				Do:   where}, true
		}
	}
	return problem.Problem{}, false
}
