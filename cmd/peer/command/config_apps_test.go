package command

import (
	"flag"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/quorate/quorate/node"
)

func TestAppsKey(t *testing.T) {
	for text, want := range map[string]string{
		"patroni port=2379 group=postgres, shop":                      "{patroni: {port: 2379, group: postgres}, shop: {}}",
		"a quota=1gib listen=[fd00::1] port=1":                        `{a: {port: 1, listen: "fd00::1", quota: 1GiB}}`,
		"{a: {quota: 64 MB}, b: {quota: 128M}, c: }":                  "{a: {quota: 62500KiB}, b: {quota: 128MiB}, c: {}}",
		"a plain=10.0.0.0/8 password_file=/p zookeeper=1":             "{a: {password_file: /p, plain: 10.0.0.0/8, zookeeper: 1}}",
		"{a: {ca_file: /a, cert_file: /b c, key_file: /k}}":           `{a: {ca_file: /a, cert_file: "/b c", key_file: /k}}`,
		"a advertise=b.c:1 moving=Yes max_request=4M max_txn_ops=999": `{a: {advertise: "b.c:1", moving: true, max_request: 4MiB, max_txn_ops: 999}}`,
		"{a: {advertise: [b, c], moving: false}}":                     `{a: {advertise: "b,c"}}`,

		`"shop" port=1, 'b' port=2`: "{shop: {port: 1}, b: {port: 2}}",

		"{a: {advertise: [[b]]}}":          "no value for advertise",
		"a moving=soon":                    "true or false",
		"a quota=1.5GiB max_request=2.5MB": "{a: {quota: 1536MiB, max_request: 2500000B}}",
		"a max_request=much":               "such as 4MiB",
		"a max_txn_ops=1k":                 "from 128",
		"a zookeeper_max_session=90s zookeeper_max_request=4194304": "{a: {zookeeper_max_request: 4MiB, zookeeper_max_session: 1m30s}}",
		"a zookeeper_max_session=90000":                             "is in ms",
		"a zookeeper_max_request=large":                             "such as 4MiB",

		"a password_file=":         "no value for password_file",
		"a group=":                 "no value for group",
		"{a: {group: }}":           "no value for group",
		"a port=1,group=b":         "without a name",
		"a,,b":                     "without a name",
		"a prot=1":                 "did you mean port",
		"a port=1 port=2":          "port twice",
		"a port=0":                 "from 1 to 65535",
		"a port=127.0.0.1:2379":    `belongs in "listen"`,
		"a quota=0":                "above 0",
		"a quota=99999999999999GB": "above 0",
		"{a: 2379}":                "wrong type",
		"{a: ":                     "is not valid YAML",
	} {
		s := emptyConfig()
		got := ""
		if err := s.readEnv([]string{"PEER_APPS=" + text, "PEER_APP=ignored"}); err != nil {
			got = problemText(err)
		} else {
			got = appsText(s.Apps)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q is read as %s, want %s", text, got, want)
		}
	}
	for text, warned := range map[string]bool{"a,b,c,d,e,f": false, "a,b,c,d,e,f,g": true} {
		s := emptyConfig()
		if err := s.readEnv([]string{"PEER_APPS=" + text}); err != nil || (len(s.warnings()) > 0) != warned {
			t.Errorf("%q: %v, %q", text, err, s.warnings())
		}
	}
}

// Any input is either rejected with a reason or survives a round trip.
func FuzzAppsKey(f *testing.F) {
	f.Add("patroni port=2379 group=postgres,shop quota=65537 listen=[::1]")
	f.Add(`{"a b": {group: "x,y"}, 1: ~}`)
	f.Add("\x80")
	f.Add(`""",00`)
	f.Fuzz(func(t *testing.T, text string) {
		s, again := emptyConfig(), emptyConfig()
		if err := s.readEnv([]string{"PEER_APPS=" + text}); err != nil {
			if codeOf(err) != codeConfig {
				t.Fatalf("code %d: %v", codeOf(err), err)
			}
			return
		}
		if err := again.readEnv([]string{"PEER_APPS=" + appsText(s.Apps)}); err != nil || appsText(again.Apps) != appsText(s.Apps) {
			t.Fatalf("%q is shown as %s, which reads as %s, %v", text, appsText(s.Apps), appsText(again.Apps), err)
		}
	})
}

// A command that starts a client of its own waits for the import too, and opens no port.
func TestClientApps(t *testing.T) {
	t.Setenv("PEER_APP", "k8s")
	want := node.App{Name: "k8s", Quota: 1 << 20, Moving: true, MaxRequest: 2 << 20, MaxTxnOps: 200}
	inFile := want
	inFile.Port, inFile.Advertise = 2379, "a"
	flags := cli.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil)
	flags.Command = &cli.Command{Flags: []cli.Flag{&cli.StringFlag{Name: "app"}}}
	if got := (&call{flags: flags}).clientApps([]node.App{inFile}); len(got) != 1 || got[0] != want {
		t.Errorf("the client has %+v", got)
	}
}
