package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/appport"
)

// A port keeps its last good certificates while their files cannot be used. So nobody would notice a failed renewal
// until the certificate expires, or the node refuses its next start.
const (
	certCheckInterval = time.Minute
	certRetryInterval = 5 * time.Second     // while something is wrong; also how long a file may take to be read
	certExpiryWarning = 30 * 24 * time.Hour // before expiry; at most a tenth of the certificate's lifetime
)

// watchCerts keeps the problems of user-supplied certificates up to date, until ctx is done.
func (a *app) watchCerts(ctx context.Context) {
	mutex := make(chan struct{}, 1)
	var last []appport.FileCert
	for failed := false; ; {
		limited, cancel := context.WithTimeoutCause(ctx, certRetryInterval, errors.New("the disk of "+a.CertFile+" does not respond"))
		used, err := wait.RunDetached(limited, mutex, func() ([]appport.FileCert, error) { return a.userTLS.Check(time.Now()) })
		cancel()
		if used != nil {
			last = used
		}
		found := certProblems(a.Name, last, time.Now())
		if err != nil && failed && ctx.Err() == nil { // one failure may fall between the renewal of a certificate and of its key
			found = append(found, problem.Problem{
				Code: "app-cert-file",
				What: "the certificate files of application " + a.Name + " cannot be used",
				Why:  err.Error(),
				Do: "put a certificate and its key there, in PEM, and let the node's user read them; " +
					"until then the port uses the last good ones, and the node would refuse to start",
			})
		}
		a.certProblems.Store(&found)
		pause := certCheckInterval
		failed = err != nil
		if failed || found != nil {
			pause = certRetryInterval
		}
		if !wait.Sleep(ctx, pause) {
			return
		}
	}
}

// certProblems returns a problem for each certificate that is not valid now, or soon will not be.
func certProblems(app string, used []appport.FileCert, now time.Time) (all []problem.Problem) {
	const replace = "replace that file; the port reads it at the next connection, and needs no restart"
	for _, c := range used {
		file := fmt.Sprintf("%s has it; the clock of this machine shows %s", c.File, now.UTC().Format(time.DateOnly))
		switch {
		case now.After(c.NotAfter):
			all = append(all, problem.Problem{
				Code: "app-cert-expired",
				What: "a certificate of the port of application " + app + " expired on " +
					c.NotAfter.UTC().Format(time.RFC3339) + ", so clients cannot connect",
				Why: file,
				Do:  "set the clock if it is wrong; else " + replace,
			})
		case now.Before(c.NotBefore):
			all = append(all, problem.Problem{
				Code: "app-cert-not-yet-valid",
				What: "a certificate of the port of application " + app + " is not valid before " + c.NotBefore.UTC().Format(time.RFC3339),
				Why:  file,
				Do:   "set the clock if it is wrong; else " + replace,
			})
		case c.NotAfter.Sub(now) < min(certExpiryWarning, c.NotAfter.Sub(c.NotBefore)/10):
			all = append(all, problem.Problem{
				Code: "app-cert-expires-soon",
				What: "a certificate of the port of application " + app + " expires on " + c.NotAfter.UTC().Format(time.RFC3339),
				Why:  file,
				Do:   replace,
			})
		}
	}
	return slices.Compact(all)
}
