//go:build full

package recipes

import (
	"errors"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

// Each input maps to the registered address, or to a part of the error.
func TestAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.1:8080": "10.0.0.1:8080", "web1:http": "web1:http", "[2001:db8::1]:80": "[2001:db8::1]:80", "-": "-", "web_1.example.:1": "web_1.example.:1",
		"123456789012:80": "123456789012:80", // the name of a container
		" 10.0.0.1:80\n":  "10.0.0.1:80", "\ufeffweb1:80\u00a0": "web1:80", "\u200bweb1:80": "web1:80", " - ": "-",
		"http://web1": "web1:80", "https://web1/": "web1:443", "HTTP://web1:8080/": "web1:8080", "http://2001:db8::1": "[2001:db8::1]:80",
		"http://[2001:db8::1]": "[2001:db8::1]:80", "tcp://web1:25": "web1:25", "web1:8080/": "web1:8080",
	} {
		if got, err := parseAddress(text); err != nil || got != want {
			t.Errorf("%q: %q, %v, want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"":                          "it is empty",
		"10.0.0.1:8080/api":         "it has a path, /api, and an instance is a host and a port; write 10.0.0.1:8080;",
		"http://web1/api?x=1":       "it has a path, /api?x=1,",
		"unix:///run/web.sock":      "it has a path, /run/web.sock",
		"10.0.0.256:80":             "10.0.0.256 is not an IPv4 address; write four numbers",
		"10.0.0.01:80":              "10.0.0.01 is not an IPv4 address",
		"10.0.0:80":                 "10.0.0 is not an IPv4 address",
		"10.0.0.1":                  "it has no port; write for example 10.0.0.1:8080",
		"web1:":                     "it has no port; write for example web1:8080",
		"tcp://web1":                "it has no port",
		"8080":                      "it has no host; write the name or address of this machine before the port, such as 10.0.0.1:8080",
		":8080":                     "an address to listen on",
		"*:8080":                    "an address to listen on",
		"0.0.0.0:80":                "an address to listen on",
		"[::]:80":                   "an address to listen on",
		"2001:db8::1":               "in brackets, followed by a port; write for example [2001:db8::1]:8080",
		"web1:80:90":                "several colons",
		"[fe80::1%eth0]:80":         "link-local",
		"224.0.0.1:80":              "multicast or broadcast",
		"web 1:80":                  `host names have no ' '`,
		"root@web1:80":              `host names have no '@'`,
		"größe.example:80":          `host names have no 'ö' on the network; write the name as DNS has it`,
		`"web1:80"`:                 `no`,
		"web1:0":                    "ports go from 1 to 65535",
		"web1:99999999999999999999": "ports go from 1 to 65535",
		"web1:-1":                   `its port is "-1"`,
		"web1:no-such-service":      "no service has that name; write a number, as in web1:8080",
		"web1..example:80":          "DNS has no such host name",
	} {
		if got, err := parseAddress(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %v, want %q", text, got, err, want)
		}
	}
}

// Any input yields either an address that parses to itself, or an error with a cause and advice.
func TestAnyAddress(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	parts := []string{
		"http://", "https://", "tcp://", "10.0.0.1", "10.0.0.256", "web1", "localhost", "[::1]", "::1",
		"fe80::1%eth0", ":", ":80", ":http", ":0", "/", "/api", "?", "#", " ", "\n", "\u200b", "-", ".", "@", "%",
		"[", "]", "ö", "\xff", "\x00", "8080", "99999999999999999999",
	}
	taken := 0
	for range 100_000 {
		text := ""
		for range r.IntN(5) {
			text += parts[r.IntN(len(parts))]
		}
		addr, err := parseAddress(text)
		var why *addressError
		if err != nil {
			if !errors.As(err, &why) || why.why == "" || why.do == "" {
				t.Fatalf("%q: %#v", text, err)
			}
			continue
		}
		taken++
		if again, err := parseAddress(addr); err != nil || again != addr {
			t.Fatalf("%q is read as %q, and that as %q, %v", text, addr, again, err)
		}
		if _, _, err := net.SplitHostPort(addr); err != nil && addr != NoAddr {
			t.Fatalf("%q is read as %q: %v", text, addr, err)
		}
	}
	if taken < 1000 {
		t.Errorf("only %d addresses were read", taken)
	}
}

func TestLocalAddresses(t *testing.T) {
	for addr, want := range map[string]bool{
		"localhost:80": true, "LOCALHOST.:80": true, "web.localhost:80": true, "127.0.0.1:80": true,
		"127.8.8.8:80": true, "[::1]:80": true, "[::ffff:127.0.0.1]:80": true,
		"10.0.0.1:80": false, "web1:80": false, "localhost.example:80": false, NoAddr: false,
	} {
		if isLocal(addr) != want {
			t.Errorf("%s: %v", addr, !want)
		}
	}
}
