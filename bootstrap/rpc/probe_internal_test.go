package rpc

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"testing"

	"github.com/quorate/quorate/bootstrap/rules"
)

// FuzzRPC feeds both sides of the cluster RPC with what the other may send.
func FuzzRPC(f *testing.F) {
	own := rules.Begin(rules.NewState(), rules.NewBoot(), rules.DataNone)
	at := netip.MustParseAddrPort("127.0.0.1:1")
	answer := rules.NewPeerStatus(own, rules.Own{
		Cluster:   "acme",
		Voters:    3,
		Join:      []string{"127.0.0.1:1"},
		Advertise: rules.Founder{ID: own.ID, Gossip: at, RPC: at, PeerURL: "https://127.0.0.1:3"},
	})
	text, err := json.Marshal(answer)
	if err != nil {
		f.Fatal(err)
	}
	req, err := json.Marshal(probeRequest{newEnvelope("acme"), "n", Caller{own.ID, own.Boot, at, 7}})
	if err != nil {
		f.Fatal(err)
	}
	good, err := json.Marshal(probeResponse{newEnvelope("acme"), "n", text})
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range []string{
		string(req), string(good), "", "{}", "null", `{"format":1e400}`,
		`{"format":1,"since":1,"cluster":"acme","nonce":"n","answer":null}`,
		`{"format":1,"since":1,"cluster":"acme","nonce":"n","from":{"id":"00c0ffee12345678","rpc":"[fe80::1%x]:1"}}`,
	} {
		f.Add(200, []byte(s))
	}
	f.Fuzz(func(t *testing.T, status int, b []byte) {
		code, resp, from := respond(b, "acme", func() rules.PeerStatus { return answer })
		if (code == http.StatusOK) != (resp.Status != nil) {
			t.Errorf("status %d with answer %s", code, resp.Status)
		}
		if from.ID != "" && (!rules.ValidID(from.ID) || !rules.Reachable(from.RPC)) {
			t.Errorf("caller = %+v", from)
		}
		a, err := readResponse(status, b, "acme", "n")
		switch {
		case err != nil:
			if !errors.Is(err, ErrStranger) && !errors.Is(err, ErrVersion) {
				t.Errorf("untyped error %v", err)
			}
		case status != http.StatusOK || !rules.ValidID(a.ID):
			t.Errorf("status %d is answered by %+v", status, a)
		}
	})
}

// TestRPCRoundTrip reads what the server writes, and nothing else's.
func TestRPCRoundTrip(t *testing.T) {
	own := rules.Begin(rules.NewState(), rules.NewBoot(), rules.DataNone)
	at := netip.MustParseAddrPort("127.0.0.1:1")
	q, err := json.Marshal(probeRequest{newEnvelope("acme"), "n1", Caller{own.ID, own.Boot, at, 7}})
	if err != nil {
		t.Fatal(err)
	}
	code, resp, from := respond(q, "acme", func() rules.PeerStatus {
		return rules.NewPeerStatus(own, rules.Own{Cluster: "acme", Voters: 3,
			Advertise: rules.Founder{ID: own.ID, Gossip: at, RPC: at, PeerURL: "https://127.0.0.1:3"}})
	})
	if code != http.StatusOK || from != (Caller{own.ID, own.Boot, at, 7}) {
		t.Fatalf("status %d, from %+v", code, from)
	}
	b, err := json.Marshal(resp)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := readResponse(code, b, "acme", "n1"); err != nil || a.ID != own.ID {
		t.Errorf("answer %+v, %v", a, err)
	}
	if _, err := readResponse(code, b, "acme", "n2"); !errors.Is(err, ErrStranger) {
		t.Errorf("response to another request: %v", err)
	}
	if _, err := readResponse(code, b, "emca", "n1"); !errors.Is(err, ErrStranger) {
		t.Errorf("another cluster's answer: %v", err)
	}
}
