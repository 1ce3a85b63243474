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
	// Life is how long an invitation is open.
	Life = 10 * time.Minute
	// Guesses is how many connections with a wrong code make an invitation void.
	Guesses = 5
)

// The states of an invitation. Only an open one admits anybody.
const (
	Open      = "open"
	Asking    = "asking" // a machine knows the code, and Allow has not answered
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

// Terms say what an invitation gives, and to whom.
type Terms struct {
	// Grant is called again for each exchange, since the secret may have changed.
	Grant func() (Grant, error)
	// Allow, if set, decides about a caller that knows the code. ctx ends with the connection or the invitation.
	Allow func(ctx context.Context, who Caller) bool
	// Tell is called after each wrong code, with the state Open or Void. It is also called with Used or Denied
	// when a caller ends the invitation.
	Tell func(who Caller, state string)
}

// An Invitation admits one machine. It is safe for concurrent use.
type Invitation struct {
	Code Code
	Ends time.Time // compared by its monotonic clock reading

	terms     Terms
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
func Invite(t Terms) (_ *Invitation, err error) {
	i := &Invitation{Code: NewCode(), terms: t, salt: make([]byte, saltLen), state: Open, withdrawn: make(chan struct{})}
	rand.Read(i.salt)
	i.tls, _, err = tlsConfigs(i.Code, i.salt)
	i.Ends = time.Now().Add(Life)
	return i, err
}

// State returns the state, the caller that knew the code, and the callers that did not.
func (i *Invitation) State() (state string, by Caller, wrong []Caller) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.now(), i.by, slices.Clone(i.wrong)
}

// now returns the state. The caller holds mu.
func (i *Invitation) now() string {
	if (i.state == Open || i.state == Asking) && !time.Now().Before(i.Ends) {
		i.state = Expired
	}
	return i.state
}

// move sets the state to to, if the state equals from. It reports whether it changed the state.
func (i *Invitation) move(from, to string, by Caller) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.now() != from {
		return false
	}
	i.state, i.by = to, by
	return true
}

// Withdraw ends the invitation. Afterwards no exchange can use it, even one that has begun. Withdraw
// may be called on a nil Invitation.
func (i *Invitation) Withdraw() {
	if i == nil {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.now(); s == Open || s == Asking {
		i.state = Withdrawn
		close(i.withdrawn)
	}
}

// guess reports whether one more connection may try a code, and counts the try. It counts before the code is
// checked, so that concurrent connections get no extra tries.
func (i *Invitation) guess() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.now() != Open || i.guesses >= Guesses {
		return false
	}
	i.guesses++
	return true
}

// judge notes the result of a guess, and returns the state. A try with the right code does not
// count towards the limit of guesses.
func (i *Invitation) judge(who Caller, right bool) string {
	i.mu.Lock()
	defer i.mu.Unlock()
	if right {
		i.guesses--
	} else if i.wrong = append(i.wrong, who); len(i.wrong) >= Guesses && i.now() == Open {
		i.state = Void
	}
	return i.now()
}

// Serve handles one connection from its first byte, and returns when the exchange has ended. The
// caller closes c. On a nil Invitation, Serve tells the other machine that there is no invitation.
func (i *Invitation) Serve(c net.Conn) {
	c.SetDeadline(time.Now().Add(stepWait))
	first := make([]byte, len(magic))
	var h hello
	if _, err := io.ReadFull(c, first); err != nil || string(first) != magic || receive(c, &h) != nil {
		return
	}
	if i == nil || h.Tag != i.Code.tag() || !i.guess() {
		send(c, "", offer{Refused: refusedOver})
		return
	}
	who := Caller{Name: printable(h.Name), Addr: addrOf(c.RemoteAddr()), Local: addrOf(c.LocalAddr())}
	t := tls.Server(c, i.tls)
	if send(c, "", offer{Salt: i.salt}) != nil || t.Handshake() != nil {
		state := Open
		if i.judge(who, false) == Void {
			state = Void
		}
		i.terms.Tell(who, state)
		return
	}
	i.judge(who, true)
	var q Request
	if receive(t, &q) != nil {
		return
	}
	who.Name = printable(q.Name)
	r, state := i.decide(t, who, q)
	r.Format = format
	send(t, "", r) // if the reply is lost, a new code is needed
	if state != "" {
		i.terms.Tell(who, state)
	}
}

// decide answers a caller that knows the code. state is set if this answer ends the invitation.
func (i *Invitation) decide(c net.Conn, who Caller, q Request) (_ reply, state string) {
	over := reply{Refused: refusedOver}
	g, err := i.terms.Grant()
	switch {
	case err != nil:
		return over, ""
	case q.Only != "" && q.Only != g.Cluster:
		return reply{Refused: refusedOther}, ""
	case !i.move(Open, Asking, who):
		return over, ""
	}
	if i.terms.Allow != nil {
		allowed := i.ask(c, who)
		if g, err = i.terms.Grant(); !allowed || err != nil { // a stranger may know the code, so end the invitation
			if !i.move(Asking, Denied, who) {
				return over, ""
			}
			return reply{Refused: refusedDenied}, Denied
		}
	}
	if !i.move(Asking, Used, who) {
		return over, ""
	}
	return reply{Grant: g}, Used
}

// ask calls Allow, with a context that ends when the caller hangs up or the invitation ends.
func (i *Invitation) ask(c net.Conn, who Caller) bool {
	ctx, cancel := context.WithDeadline(context.Background(), i.Ends)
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
	allowed := i.terms.Allow(ctx, who) && ctx.Err() == nil
	cancel()
	c.SetReadDeadline(time.Unix(0, 1))
	watching.Wait()
	c.SetWriteDeadline(time.Now().Add(stepWait))
	return allowed
}

func addrOf(a net.Addr) netip.Addr {
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
