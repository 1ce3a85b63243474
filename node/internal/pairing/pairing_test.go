package pairing

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"
)

var fullCost = Cost

func init() { Cost = 16 }

var granted = Grant{Name: "box1", Cluster: "c", Secret: "s"}

// serve returns an invitation, and the address at which it is served.
func serve(t *testing.T, terms Config) (*Invitation, netip.AddrPort) {
	t.Helper()
	terms.Grant, terms.Notify = func() (Grant, error) { return granted, nil }, func(Caller, string) {}
	i, err := Invite(terms)
	if err != nil {
		t.Fatal(err)
	}
	return i, listen(t, i.Serve)
}

func listen(t *testing.T, serve func(net.Conn)) netip.AddrPort {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			serving.Go(func() { defer c.Close(); serve(c) })
		}
	})
	t.Cleanup(func() { l.Close(); serving.Wait() })
	return l.Addr().(*net.TCPAddr).AddrPort()
}

// greet runs the handshake up to the offer.
func greet(t *testing.T, at netip.AddrPort, code Code) (net.Conn, offer) {
	t.Helper()
	c, err := net.Dial("tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	var o offer
	if err := errors.Join(send(c, magic, hello{Tag: code.tag(), Name: "x\x1b\n"}), receive(c, &o)); err != nil {
		t.Fatal(err)
	}
	return c, o
}

func wrongCode(c Code) Code { return c[:tagLen] + NewCode()[tagLen:] }

func await(t *testing.T, i *Invitation, want string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		if state, _, _ := i.State(); state == want {
			return
		} else if time.Now().After(end) {
			t.Fatalf("the invitation is %s, want %s", state, want)
		}
	}
}

func TestWorksOnce(t *testing.T) {
	t.Parallel()
	i, at := serve(t, Config{})
	for _, tt := range []struct {
		code Code
		only string
		want error
	}{{wrongCode(i.Code), "", ErrWrongCode}, {i.Code, "d", ErrOtherCluster}, {i.Code, "c", nil}, {i.Code, "", ErrInvitationClosed}} {
		g, err := RequestGrant(t.Context(), at, tt.code, Request{Name: "box2", Only: tt.only})
		if !errors.Is(err, tt.want) || (g.Secret == granted.Secret) != (tt.want == nil) {
			t.Fatalf("got %+v, %v; want %v", g, err, tt.want)
		}
	}
	if state, by, _ := i.State(); state != Used || by.Name != "box2" {
		t.Errorf("it is %s by %+v", state, by)
	}
}

// Forty concurrent connections get five guesses in total.
func TestFiveGuesses(t *testing.T) {
	t.Parallel()
	i, at := serve(t, Config{})
	var trying []net.Conn
	for range 40 {
		if c, o := greet(t, at, i.Code); o.Refused == "" {
			trying = append(trying, c)
		}
	}
	if len(trying) != MaxGuesses {
		t.Fatalf("%d may try", len(trying))
	}
	for _, c := range trying {
		c.Close()
	}
	await(t, i, Void)
	if _, err := RequestGrant(t.Context(), at, i.Code, Request{}); !errors.Is(err, ErrInvitationClosed) {
		t.Errorf("the right code gets %v", err)
	}
	if _, _, wrong := i.State(); wrong[0].Name != "x??" || !wrong[0].Addr.IsLoopback() {
		t.Errorf("it was %+v", wrong[0])
	}
}

// The inviter checks the code itself, and does not rely on the caller's check.
func TestInviterDemandsTheCode(t *testing.T) {
	t.Parallel()
	i, at := serve(t, Config{})
	c, o := greet(t, at, i.Code)
	_, config, err := tlsConfigs(wrongCode(i.Code), o.Salt)
	if err != nil {
		t.Fatal(err)
	}
	config.InsecureSkipVerify = true
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &config.Certificates[0], nil }
	var r reply
	s := tls.Client(c, config)
	if err := errors.Join(send(s, "", Request{Format: format}), receive(s, &r)); err == nil || r.Secret != "" {
		t.Errorf("a certificate of another code gets %+v", r)
	}
}

// All versions must derive the same key, at the cost that SECURITY.md states.
func TestStretched(t *testing.T) {
	key, err := stretch("K7QF2M9XP4TD", []byte("0123456789abcdef"), fullCost)
	if got := hex.EncodeToString(key); err != nil || got != "3f7267df48239998a0b490db5f7de064c22a04761e4497d7a09faed7b6aa50aa" { // by Python's hashlib.scrypt
		t.Errorf("got %s, %v", got, err)
	}
}

func TestExpiryAndWithdrawal(t *testing.T) {
	t.Parallel()
	for want, end := range map[string]func(*Invitation){Withdrawn: (*Invitation).Withdraw, Expired: func(i *Invitation) {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.Expires = i.Expires.Add(-TTL)
	}} {
		i, at := serve(t, Config{})
		c, o := greet(t, at, i.Code) // an exchange that has begun gets nothing either
		end(i)
		_, config, _ := tlsConfigs(i.Code, o.Salt)
		var r reply
		s := tls.Client(c, config)
		if err := errors.Join(send(s, "", Request{Format: format}), receive(s, &r)); err != nil || r.Refused != refusedOver || r.Secret != "" {
			t.Errorf("%s: got %+v, %v", want, r, err)
		}
		await(t, i, want)
	}
}

func TestAllow(t *testing.T) {
	t.Parallel()
	for yes, want := range map[bool]error{true: nil, false: ErrDenied} {
		i, at := serve(t, Config{Allow: func(_ context.Context, who Caller) bool { return yes && who.Name == "box2" }})
		if g, err := RequestGrant(t.Context(), at, i.Code, Request{Name: "box2"}); !errors.Is(err, want) || (g.Secret != "") != yes {
			t.Errorf("after %v: %+v, %v", yes, g, err)
		}
		if _, err := RequestGrant(t.Context(), at, i.Code, Request{Name: "box2"}); !errors.Is(err, ErrInvitationClosed) {
			t.Errorf("after %v, once more: %v", yes, err)
		}
	}
	ctx, hangUp := context.WithCancel(t.Context())
	i, at := serve(t, Config{Allow: func(ctx context.Context, _ Caller) bool { hangUp(); <-ctx.Done(); return true }})
	if _, err := RequestGrant(ctx, at, i.Code, Request{}); !errors.Is(err, context.Canceled) {
		t.Errorf("a caller that hangs up gets %v", err)
	}
	await(t, i, Denied)
}

// However many machines respond, the code is tried on at most three.
func TestFindTriesThree(t *testing.T) {
	t.Parallel()
	code := NewCode()
	f, tried := NewFinder(code), make(chan struct{}, 10)
	for n := range cap(tried) {
		at := listen(t, func(c net.Conn) { tried <- struct{}{}; (*Invitation)(nil).Serve(c) })
		i := &Invitation{Code: code, salt: []byte{byte(n), 0, 0, 0}}
		f.HandlePacket(i.Respond([]byte(findMagic+code.tag()), at.Port()), at)
	}
	if _, _, err := f.Find(t.Context(), nil, nil, Request{}); !errors.Is(err, ErrInvitationClosed) || len(tried) > maxTries || len(tried) == 0 {
		t.Errorf("%v after %d tries", err, len(tried))
	}
}

func TestParse(t *testing.T) {
	code := Code("01QF2M9XP4T" + string(checkChar("01QF2M9XP4T")))
	end := string(code[11:])
	for text, want := range map[string]string{
		code.Text():                        "",
		" “oi qf–2m9x p4t" + end + "”\r\n": "",
		"\ufeffＯｌＱＦ2M9XP4T" + end:          "",
		string(code) + "@10.0.0.1":         "10.0.0.1:4781",
		string(code) + "@[fd00::1]:5\n":    "[fd00::1]:5",
	} {
		if c, at, err := Parse(text, 4781); err != nil || c != code || at.IsValid() != (want != "") || (want != "" && at.String() != want) {
			t.Errorf("%q: %s, %s, %v", text, c, at, err)
		}
	}
	bad := []string{"", string(code[1:]), string(code) + "0", "U" + string(code[1:]), string(code) + "@", string(code) + "@box1", string(code) + "@0.0.0.0"}
	for i := range codeLen { // every substitution and transposition
		for _, r := range strings.ReplaceAll(alphabet, string(code[i]), "") {
			bad = append(bad, string(code[:i])+string(r)+string(code[i+1:]))
		}
		for j := range i {
			if b := []byte(code); b[i] != b[j] {
				b[i], b[j] = b[j], b[i]
				bad = append(bad, string(b))
			}
		}
	}
	for _, text := range bad {
		if _, _, err := Parse(text, 4781); !errors.Is(err, ErrMistyped) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(NewCode().Text())
	f.Add(NewCode().Link(netip.MustParseAddrPort("[fe80::1%e0]:4781")))
	f.Fuzz(func(t *testing.T, text string) {
		c, at, err := Parse(text, 4781)
		if err != nil {
			return
		}
		text = c.Text()
		if at.IsValid() {
			text = c.Link(at)
		}
		if again, there, err := Parse(text, 1); err != nil || again != c || there != at {
			t.Errorf("%q is read as %s, %s, %v", text, again, there, err)
		}
	})
}

// FuzzWire feeds the readers of packets and messages.
func FuzzWire(f *testing.F) {
	for _, seed := range []string{
		findMagic + "K7",
		hereMagic + "K7 4781 0a0b0c0d",
		`{"tag":"K7","name":"a\u001b"}` + "\n",
		`{"salt":"AAAA"}` + "\n",
		`{"format":1,"join":["x"]}` + "\n",
	} {
		f.Add([]byte(seed))
	}
	i := &Invitation{Code: "K7QF2M9XP4TD", salt: make([]byte, saltLen)}
	f.Fuzz(func(t *testing.T, b []byte) {
		if a := i.Respond(b, 4781); len(a) > 2*len(b) {
			t.Errorf("%d bytes are answered by %d", len(b), len(a))
		}
		if who, ok := parseResponse(b, netip.IPv6Loopback(), "K7"); ok && (who.rpc.Port() == 0 || !IsPacket(b)) {
			t.Errorf("it is read as %+v", who)
		}
		var h hello
		for _, v := range []any{&h, &offer{}, &Request{}, &reply{}} {
			r := bytes.NewReader(b)
			if receive(r, v) == nil && len(b)-r.Len() != bytes.IndexByte(b, '\n')+1 {
				t.Error("more than a line was read")
			}
		}
		if name := printable(h.Name); strings.ContainsAny(name, "\x1b\n\r") || len([]rune(name)) > maxNameLen {
			t.Errorf("the name is %q", name)
		}
	})
}
