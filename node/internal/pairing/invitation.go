package pairing

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// TTL is how long an invitation is open.
	TTL = 10 * time.Minute
	// MaxGuesses is how many connections with a wrong code make an invitation void.
	MaxGuesses = 5
)

// The states of an invitation. Only an open one admits anybody.
const (
	Open      = "open"
	Asking    = "asking" // a machine knows the code, and Allow has not returned
	Used      = "used"
	Denied    = "denied"
	Expired   = "expired"
	Void      = "void"
	Withdrawn = "withdrawn"
)

// A Caller is a machine that has tried a code.
type Caller struct {
	Name  string // the name that the machine claims
	Addr  netip.Addr
	Local netip.Addr // the inviter's address that the machine connected to
}

// Config determines what an invitation grants, and to whom.
type Config struct {
	// Grant is called again for each exchange, since the secret may have changed.
	Grant func() (Grant, error)
	// Allow, if set, approves a caller that knows the code. ctx is cancelled when the connection or invitation closes.
	Allow func(ctx context.Context, who Caller) bool
	// Notify is called after each wrong code, with the state Open or Void. It is also called with Used or Denied
	// when a caller closes the invitation.
	Notify func(who Caller, state string)
}

// An Invitation admits one machine. It is safe for concurrent use.
type Invitation struct {
	Code    Code
	Expires time.Time // compared by its monotonic clock reading

	cfg       Config
	salt      []byte
	tls       *tls.Config
	withdrawn chan struct{}

	mu      sync.Mutex
	state   string
	guesses int // connections, open or closed, that have not proven that they know the code
	wrong   []Caller
	by      Caller
}

// Invite makes an open invitation with a new code.
func Invite(cfg Config) (_ *Invitation, err error) {
	i := &Invitation{Code: NewCode(), cfg: cfg, salt: make([]byte, saltLen), state: Open, withdrawn: make(chan struct{})}
	rand.Read(i.salt)
	i.tls, _, err = tlsConfigs(i.Code, i.salt)
	i.Expires = time.Now().Add(TTL)
	return i, err
}

// State returns the state, the caller that knew the code, and the callers that did not.
func (i *Invitation) State() (state string, by Caller, wrong []Caller) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.stateLocked(), i.by, slices.Clone(i.wrong)
}

// stateLocked returns the state, after checking for expiry.
func (i *Invitation) stateLocked() string {
	if (i.state == Open || i.state == Asking) && !time.Now().Before(i.Expires) {
		i.state = Expired
	}
	return i.state
}

// transition is a compare-and-swap of the state.
func (i *Invitation) transition(from, to string, by Caller) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.stateLocked() != from {
		return false
	}
	i.state, i.by = to, by
	return true
}

// Withdraw closes the invitation, even for an exchange that has begun. i may be nil.
func (i *Invitation) Withdraw() {
	if i == nil {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.stateLocked(); s == Open || s == Asking {
		i.state = Withdrawn
		close(i.withdrawn)
	}
}

// reserveGuess reports whether one more connection may try a code, and counts the try. It counts before the code is
// checked, so that concurrent connections get no extra tries.
func (i *Invitation) reserveGuess() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.stateLocked() != Open || i.guesses >= MaxGuesses {
		return false
	}
	i.guesses++
	return true
}

// recordGuess records the result of a guess, and returns the state. A correct one does not count towards MaxGuesses.
func (i *Invitation) recordGuess(who Caller, correct bool) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if correct {
		i.guesses--
		return i.stateLocked()
	}
	i.wrong = append(i.wrong, who)
	if len(i.wrong) >= MaxGuesses && i.stateLocked() == Open {
		i.state = Void
	}
	return i.stateLocked()
}

// Serve handles one connection from its first byte, and returns when the exchange has ended. The
// caller closes c. On a nil Invitation, Serve tells the other machine that there is no invitation.
func (i *Invitation) Serve(c net.Conn) {
	c.SetDeadline(time.Now().Add(exchangeTimeout))
	first := make([]byte, len(magic))
	var h hello
	if _, err := io.ReadFull(c, first); err != nil || string(first) != magic || receive(c, &h) != nil {
		return
	}
	if i == nil || h.Tag != i.Code.tag() || !i.reserveGuess() {
		send(c, "", offer{Refused: refusedOver})
		return
	}
	who := Caller{Name: printable(h.Name), Addr: addrOf(c.RemoteAddr()), Local: addrOf(c.LocalAddr())}
	t := tls.Server(c, i.tls)
	if send(c, "", offer{Salt: i.salt}) != nil || t.Handshake() != nil {
		state := Open
		if i.recordGuess(who, false) == Void {
			state = Void
		}
		i.cfg.Notify(who, state)
		return
	}
	i.recordGuess(who, true)
	var req Request
	if receive(t, &req) != nil {
		return
	}
	who.Name = printable(req.Name)
	r, state := i.decide(t, who, req)
	r.Format = format
	send(t, "", r) // if the reply is lost, a new code is needed
	if state != "" {
		i.cfg.Notify(who, state)
	}
}

// decide returns the reply to a caller that knows the code. state is set if the reply closes the invitation.
func (i *Invitation) decide(c net.Conn, who Caller, req Request) (_ reply, state string) {
	over := reply{Refused: refusedOver}
	g, err := i.cfg.Grant()
	switch {
	case err != nil:
		return over, ""
	case req.Only != "" && req.Only != g.Cluster:
		return reply{Refused: refusedOther}, ""
	case !i.transition(Open, Asking, who):
		return over, ""
	}
	if i.cfg.Allow != nil {
		allowed := i.awaitApproval(c, who)
		if g, err = i.cfg.Grant(); !allowed || err != nil { // an attacker may know the code, so close the invitation
			if !i.transition(Asking, Denied, who) {
				return over, ""
			}
			return reply{Refused: refusedDenied}, Denied
		}
	}
	if !i.transition(Asking, Used, who) {
		return over, ""
	}
	return reply{Grant: g}, Used
}

// awaitApproval calls Allow, with a context that is cancelled when the caller disconnects or the invitation closes.
func (i *Invitation) awaitApproval(c net.Conn, who Caller) bool {
	ctx, cancel := context.WithDeadline(context.Background(), i.Expires)
	c.SetDeadline(time.Time{})
	var watching sync.WaitGroup
	watching.Go(func() {
		c.Read(make([]byte, 1)) // the caller sends nothing more
		cancel()
	})
	watching.Go(func() {
		select {
		case <-i.withdrawn:
			cancel()
		case <-ctx.Done():
		}
	})
	allowed := i.cfg.Allow(ctx, who) && ctx.Err() == nil
	cancel()
	c.SetReadDeadline(time.Unix(0, 1))
	watching.Wait()
	c.SetWriteDeadline(time.Now().Add(exchangeTimeout))
	return allowed
}

func addrOf(a net.Addr) netip.Addr {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
