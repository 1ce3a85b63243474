package etcdconf

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func read(text string, files map[string]string) (*Settings, error) {
	return Read("/lib/etcd.service", []byte(text), Machine{
		Hostname: "n1.acme.lan",
		ReadFile: func(name string) ([]byte, error) {
			if text, ok := files[name]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		},
		Glob: func(pattern string) ([]string, error) {
			return slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(name string) bool { ok, _ := path.Match(pattern, name); return !ok }), nil
		},
		LookupEnv: func(name string) (string, bool) { return "10.0.0.1", name == "FROM_SHELL" },
	})
}

func translate(text string, files map[string]string) (string, error) {
	s, err := read(text, files)
	if err != nil {
		return "", err
	}
	text, _, err = s.Translate("k8s")
	return text, err
}

const members = "n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380"

const wanted = `name: n1
cluster: etcd
join: [10.0.0.1, 10.0.0.2, 10.0.0.3]
start_alone: true
database: 4GiB
apps:
  k8s:
    port: 2379
    listen: 10.0.0.1
    cert_file: "/ssl/a #1.pem"
    key_file: /ssl/key.pem  # the node's user must be able to read it
    ca_file: /ssl/ca.pem
    # password_file: /etc/peer/k8s.password  # if etcd has users
    quota: 3072MiB
    moving: true  # no client is served until the cluster has the import

# Stop etcd on all hosts, the leader last. Then, on that last host only:
#   peer app import k8s /var/lib/etcd

# These settings of etcd have no meaning here:
#   peer-cert-file: the nodes use ports 4780 to 4782, with TLS from the cluster's secret
`

const flags = `--name n1 --data-dir /var/lib/etcd --initial-cluster=` + members + ` \
  # --quota-backend-bytes=1 \
  --listen-client-urls=https://${IP}:2379 --client-cert-auth \ # the clients
  --key-file=/ssl/key.pem -trusted-ca-file /ssl/ca.pem --quota-backend-bytes=4294967296 --peer-cert-file=$NOT_NEEDED `

const environment = "\ufeff#[Member]\r\n" + `IP=10.0.0.1 # it's this host
export ETCD_NAME="n1"   # the name
ETCD_DATA_DIR = /var/lib/etcd
ETCD_WAL_DIR=
SSL=${NOT_SET:-/ssl}
ETCD_INITIAL_CLUSTER="n1=https://$IP:2380,\
n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380"
ETCD_LISTEN_CLIENT_URLS=https://${FROM_SHELL}:2379
ETCD_CERT_FILE='/ssl/a #1.pem'
ETCD_KEY_FILE="${SSL}/key.pem"
; ETCD_KEY_FILE=/old.pem
ETCD_TRUSTED_CA_FILE=$SSL/ca.pem
ETCD_QUOTA_BACKEND_BYTES=4294967296	# 4 GiB
ETCD_PEER_CERT_FILE=$(find /ssl)
`

const etcdYAML = `# etcd.conf.yml
name: 'n1'
data-dir: /var/lib/etcd # on the fast disk
wal-dir:
initial-cluster: ` + members + `
listen-client-urls: [ "https://${FROM_SHELL}:2379" ]
quota-backend-bytes: 4294967296
client-transport-security:
  cert-file: "/ssl/a #1.pem"
  key-file: /ssl/key.pem
  trusted-ca-file: /ssl/ca.pem
peer-transport-security: {cert-file: /ssl/peer.pem}
`

// forms are ways to write the same configuration.
var forms = map[string]string{
	"environment":         environment,
	"yaml":                etcdYAML,
	"flags in a variable": "IP=10.0.0.1\nETCD_OPTS=\"" + flags + "\n--cert-file '/ssl/a #1.pem'\"\n",
	"script":              "#!/bin/sh\nmkdir -p /var/lib/etcd\nIP=10.0.0.1\nexec /usr/bin/etcd " + flags + "--cert-file \"/ssl/a #1.pem\"\n",
	"container":           "IP=10.0.0.1\ndocker run --name etcd -e ETCD_CERT_FILE='/ssl/a #1.pem' --rm quay.io/coreos/etcd:v3.5.9 " + flags,
	"unit": "[Unit]\nDescription=the site's etcd\n[Service]\nExecStart=/usr/bin/etcd " +
		flags + "\nEnvironment=\"ETCD_CERT_FILE=/ssl/a #1.pem\" IP=10.0.0.1 ETCD_NAME=loses\n",
	"unit of Debian": "[Service]\nEnvironment=ETCD_NAME=%H\nEnvironmentFile=-/etc/default/%p\n" +
		"EnvironmentFile=-/missing\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n",
	"unit with a shell": "[Service]\nEnvironmentFile=/etc/default/etcd\nExecStart=/bin/bash -c " +
		"\"GOMAXPROCS=$(nproc) /usr/bin/etcd --name=\\\"%l\\\" --data-dir=\\\"${ETCD_DATA_DIR}\\\"\"\n",
	"unit with YAML": "[Service]\nWorkingDirectory=/etc\nExecStart=/usr/bin/etcd --name ignored --config-file etcd.yml\n",
	"pod": `apiVersion: v1
kind: Pod
spec:
  volumes: [{name: data, hostPath: {path: /var/lib}}, {name: ssl, hostPath: {path: /ssl/}}, {name: all, hostPath: {path: /all}}]
  containers:
  - env: [{name: IP, value: 10.0.0.1}]
    volumeMounts: [{name: data, mountPath: /data/, subPath: etcd}, {name: ssl, mountPath: /pki}, {name: all, mountPath: /}]
    command:
    - etcd
    - --name=n1
    - --data-dir=/data
    - --initial-cluster=` + members + `
    - --listen-client-urls=https://$(IP):2379
    - "--cert-file=/pki/a #1.pem"
    args: [--key-file, /pki/key.pem, --trusted-ca-file=/pki/ca.pem, --quota-backend-bytes=4294967296, --peer-cert-file=p]
`,
}

var files = map[string]string{"/etc/default/etcd": environment, "/etc/etcd.yml": etcdYAML}

func TestForms(t *testing.T) {
	for name, text := range forms {
		want := wanted
		if name == "container" {
			want = regexp.MustCompile(`# Stop etcd.*\n.*`).ReplaceAllString(want,
				"# It is not certain where etcd's data is on this host, so there is no command for the import.")
		}
		if got, err := translate(text, files); err != nil || !strings.HasPrefix(got, want+"\n# Decide") {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
	dropIn := map[string]string{"/lib/etcd.service.d/10.conf": "[Service]\nExecStart=\n" + strings.SplitAfter(forms["unit"], "[Service]\n")[1]}
	if got, err := translate("[Service]\nExecStart=/usr/bin/etcd --wal-dir /replaced\n", dropIn); err != nil || !strings.HasPrefix(got, wanted) {
		t.Errorf("with a drop-in: %v\n%s", err, got)
	}
}

func TestEmptyDirectiveDiscardsEarlierOnes(t *testing.T) {
	const unit = "[Service]\nExecStart=/usr/bin/etcd\nEnvironment=ETCD_DATA_DIR=/d\n"
	host := map[string]string{"/former.env": "ETCD_DATA_DIR=/former\n"}
	for text, want := range map[string]string{
		unit + "EnvironmentFile=/former.env\n":                     "import k8s /former\n",
		unit + "EnvironmentFile=/former.env\nEnvironmentFile=\n":   "import k8s /d\n",
		unit + "EnvironmentFile=/missing.env\nEnvironmentFile= \n": "import k8s /d\n",
		unit + "Environment=\nEnvironment=ETCD_NAME=a\n":           "does not name the data directory",
	} {
		if got, err := translate(text, host); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %v; want %q in\n%s", text, err, want, got)
		}
	}
}

// The translation grants no access that etcd's settings did not, and names restrictions that it cannot keep.
func TestTranslations(t *testing.T) {
	for text, wants := range map[string][]string{
		"--listen-client-urls http://0.0.0.0:2379":                          {"listen: 0.0.0.0\n    # plain:", `set "plain" to the network`},
		"--listen-client-urls http://127.0.0.1:2379,https://10.0.0.1:2379":  {"listen: 10.0.0.1", "has http://127.0.0.1:2379 too"},
		"--listen-client-urls https://127.0.0.1:2379,https://10.0.0.1:2379": {"listen: 0.0.0.0  # etcd had several"},
		"--listen-client-urls https://[fd00::1]:2379 --cert-file c --key-file /k": {`listen: "fd00::1"`,
			"\n    password_file:", "cert_file is c, which was relative"},
		"--name a --client-crl-file /crl --client-cert-allowed-hostname x": {"client-crl-file is not enforced",
			"client-cert-allowed-hostname is not enforced"},
		"name: a\nclient-transport-security: {allowed-cn: x}": {"client-cert-allowed-cn is not enforced"},
		"--data-dir /d --wal-dir '/w w' --election-timeout 9000 --what 1": {"/d --wal-dir '/w w'",
			"election: 9s}\nttl: 14s", "what: there is no such setting"},
		"--name b --initial-cluster a=http://localhost:1,b=http://localhost:2":    {`["127.0.0.1:4780", "127.0.0.1:4790"]`, "base_port: 4790"},
		"--quota-backend-bytes 17179869184":                                       {"database: 8GiB", "more than 8 GiB"},
		"--quota-backend-bytes -1 --max-request-bytes 4194304 --max-txn-ops 1024": {"database: 8GiB", "max_request: 4098KiB\n    max_txn_ops: 1024\n"},
		"--max-request-bytes 33554432 --max-txn-ops 32768": {"max_request: 10240KiB\n    max_txn_ops: 16384\n",
			"more than 10 MiB", "more than 16384"},
		"--listen-client-urls http://[::]:2379,http://[::]:4001 --advertise-client-urls " +
			"http://a.b:2379,http://a.b:4001,http://[fd00::1]:80,http://0.0.0.0:2379": {`advertise: ["a.b:2379", "[fd00::1]:80"]`,
			"has http://a.b:4001, which"},
		"--quota-backend-bytes 1000": {"database: 512MiB", "port: 2379\n    # password_file"},
		"--initial-cluster a=http://a:1,b=http://b:1 --initial-advertise-peer-urls=http://10.0.0.1:1": {"join: [a, b]", "advertise: 10.0.0.1"},
	} {
		got, err := translate(text, nil)
		for _, want := range wants {
			if err != nil || !strings.Contains(got, want) || strings.Contains(got, "\n    plain") {
				t.Errorf("%s: %v; want %q in\n%s", text, err, want, got)
			}
		}
	}
}

// If the data directory is uncertain, the output explains why and has no import command.
func TestUncertainDataDir(t *testing.T) {
	const unit, pod = "[Service]\nEnvironment=ETCD_DATA_DIR=/d\n", "kind: Pod\nspec:\n  volumes: " +
		"[{name: v, hostPath: {path: /v}}, {name: e, emptyDir: {}}]\n  containers:\n  - "
	const mounted = "\n    volumeMounts: [{name: v, mountPath: /d}, {name: e, mountPath: /d/e}]"
	host := map[string]string{"/usr/local/bin/etcd": "#!/bin/bash\ndocker run"}
	for text, want := range map[string]string{
		"ETCD_NAME=a":                                      "does not name the data directory",
		"ETCD_DATA_DIR=d":                                  "working directory",
		"etcd --data-dir /d --wal-dir w":                   "working directory",
		"podman run -v /v:/d etcd:3 --data-dir /d":         "started by podman",
		"docker exec c sh -c 'etcd --data-dir /d'":         "started by docker",
		". /etc/etcd.sh\netcd --data-dir /d":               ". /etc/etcd.sh changes",
		"etcd --data-dir=/d $MORE":                         "by MORE",
		`exec etcd --data-dir /d "$@"`:                     "by $@",
		unit + "ExecStart=-/opt/start.sh":                  "wrapper or container /opt/start.sh",
		unit + "ExecStart=/usr/local/bin/etcd":             "/usr/local/bin/etcd is a wrapper",
		unit + "ExecStart=etcd\nBindPaths=/v:/d":           "BindPaths=",
		pod + "command: [etcd, --data-dir=/x]" + mounted:   "the directory /x inside",
		pod + "command: [etcd, --data-dir=/d/e]" + mounted: "the directory /d/e inside",
		pod + "args: [--data-dir=/d]" + mounted:            "image",
	} {
		if got, err := translate(text, host); err != nil || !strings.Contains(got, want) || strings.Contains(got, "peer app import") {
			t.Errorf("%s: %v; want %q in\n%s", text, err, want, got)
		}
	}
	const dropIn, override = "/etc/systemd/system/etcd.service.d/override.conf", "[Service]\nEnvironment=ETCD_DATA_DIR=/srv\n"
	for text, want := range map[string]string{
		unit + "ExecStart=etcd\n":                              dropIn + ", a drop-in",
		unit + "ExecStart=etcd\n# " + dropIn + "\n" + override: "import k8s /srv\n",
	} {
		if got, err := translate(text, map[string]string{dropIn: override}); err != nil ||
			!strings.Contains(got, want) || strings.Contains(got, "import k8s /d") {
			t.Errorf("%s: %v; want %q in\n%s", text, err, want, got)
		}
	}
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"":                   "has no settings of etcd",
		"cluster: acme\n":    "has no settings of etcd",
		"\nETCD_NAME=\"n1\n": ":2: a quote is not closed",
		"name: a\n\tb: c":    "is not YAML",
		"ETCD_LISTEN_CLIENT_URLS=http://${IP}:2379":  "has the variable IP",
		"ETCD_NAME=$(hostname -s)":                   `has "$(hostname -s)"`,
		"ETCD_LISTEN_CLIENT_URLS=10.0.0.1:2379":      "not of the form https://HOST:PORT",
		"ETCD_QUOTA_BACKEND_BYTES=8G":                "a whole number",
		"ETCD_ELECTION_TIMEOUT=200":                  "five heartbeats",
		"[Service]\nEnvironmentFile=/missing":        "EnvironmentFile cannot be read",
		"[Service]\nExecStart=etcd --config-file /x": "--config-file cannot be read",
	} {
		if _, err := translate(text, nil); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// Any input yields an error, or YAML that opens no plaintext port.
func FuzzTranslate(f *testing.F) {
	for _, text := range forms {
		f.Add(text)
	}
	f.Add("ETCD_NAME='a\nplain: 0.0.0.0/0'\nETCD_DATA_DIR='a\nb: ['\n--x\\")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := translate(text, files)
		var parsed struct{ Apps map[string]map[string]any }
		if (err != nil && !errors.Is(err, ErrConfig)) ||
			(err == nil && (yaml.Unmarshal([]byte(got), &parsed) != nil ||
				parsed.Apps["k8s"]["port"] == nil || parsed.Apps["k8s"]["plain"] != nil)) {
			t.Errorf("%v\n%s", err, got)
		}
	})
}

// Settings that would break cluster formation or existing clients are fixed or reported.
func TestMigrationWarnings(t *testing.T) {
	const aliases = " --initial-cluster etcd1=http://etcd-a.acme.test:2380,etcd2=http://etcd2.acme.test:2380"
	const secure = "--listen-client-urls https://10.0.0.1:2379 --cert-file /c --key-file /k --trusted-ca-file /ca"
	for text, want := range map[string]string{
		"--name etcd1" + aliases:                                 "name: etcd-a.acme.test\n",
		"--name etcd2" + aliases:                                 "name: etcd2\n",
		"--name other" + aliases:                                 `set "name" to its entry in "join"`,
		"--name n1 --initial-cluster " + members:                 "open TCP 4780 to 4782",
		"--name n1 --listen-metrics-urls https://127.0.0.1:2381": "is not opened",
		secure: "client-cert-auth is off",
	} {
		if got, err := translate(text, nil); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %v; want %q in\n%s", text, err, want, got)
		}
	}
	if got, _ := translate(secure+" --client-cert-auth", nil); strings.Contains(got, "is off") {
		t.Errorf("a needless warning in\n%s", got)
	}
}
