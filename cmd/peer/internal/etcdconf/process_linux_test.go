package etcdconf

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	etcdflags "go.etcd.io/etcd/pkg/v3/flags"
	etcd "go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/listen"
	"github.com/quorate/quorate/internal/testenv"
)

func TestMain(m *testing.M) {
	if os.Args[0] == "etcd" {
		runEtcd()
	}
	os.Exit(m.Run())
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// runEtcd runs a stock etcd, with a second member added, until stdin is closed. With VOLUMES set it imitates a
// container.
func runEtcd() {
	if volumes := os.Getenv("VOLUMES"); volumes != "" {
		check(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
		for volume := range strings.SplitSeq(volumes, ",") {
			if from, to, _ := strings.Cut(volume, ":"); from == "tmpfs" {
				check(unix.Mount(from, to, from, 0, ""))
			} else {
				check(unix.Mount(from, to, "", unix.MS_BIND, ""))
			}
		}
		socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
		check(err)
		lo, err := unix.NewIfreq("lo")
		check(err)
		lo.SetUint16(unix.IFF_UP)
		check(unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo))
	}
	cfg, set := etcd.NewConfig(), flag.NewFlagSet("etcd", flag.ExitOnError)
	cfg.AddFlags(set)
	check(errors.Join(set.Parse(os.Args[1:]), etcdflags.SetFlagsFromEnv(zap.NewNop(), "ETCD", set)))
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = etcdflags.UniqueURLsFromFlag(set, "listen-peer-urls"),
		etcdflags.UniqueURLsFromFlag(set, "initial-advertise-peer-urls")
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = etcdflags.UniqueURLsFromFlag(set, "listen-client-urls"),
		etcdflags.UniqueURLsFromFlag(set, "advertise-client-urls")
	cfg.UnsafeNoFsync = true
	cfg.LogLevel = "fatal"
	cfg.StrictReconfigCheck = false
	cfg.ClientTLSInfo = etcd.NewConfig().ClientTLSInfo
	cfg.Dir = cmp.Or(cfg.Dir, cfg.Name+".etcd") // as etcd's main does
	e, err := etcd.StartEtcd(cfg)
	check(err)
	<-e.Server.ReadyNotify()
	_, err = e.Server.AddMember(context.Background(), membership.Member{
		ID:             2,
		RaftAttributes: membership.RaftAttributes{PeerURLs: []string{"https://127.0.0.2:1"}, IsLearner: true},
	})
	check(err)
	fmt.Println("ready")
	os.Stdin.Read(make([]byte, 1))
	os.Exit(0)
}

// startEtcd returns the ID of the process, and its port for clients.
func startEtcd(t *testing.T, dir string, env []string, args ...string) (pid, port int) {
	port, release, err := listen.ReservePorts(2)
	check(err)
	t.Cleanup(release)
	peers := fmt.Sprint("https://127.0.0.1:", port+1)
	cmd := exec.Command("/proc/self/exe",
		append(args, "--name", "cp1", "--initial-cluster=cp1="+peers, "--peer-auto-tls",
			"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers)...)
	cmd.Args[0] = "etcd"
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	cmd.Env = append([]string{
		fmt.Sprint("ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:", port),
		fmt.Sprint("ETCD_ADVERTISE_CLIENT_URLS=http://etcd1.acme.test:", port),
	}, env...)
	if strings.Contains(strings.Join(env, " "), "VOLUMES=") {
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWNET}
	}
	in, err := cmd.StdinPipe()
	check(err)
	out, err := cmd.StdoutPipe()
	check(err)
	if err := cmd.Start(); errors.Is(err, os.ErrPermission) {
		t.Skip("namespaces for mounts and the network need root")
	} else {
		check(err)
	}
	t.Cleanup(func() { in.Close(); cmd.Wait() })
	defer time.AfterFunc(2*time.Minute, func() { cmd.Process.Kill() }).Stop()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal("etcd did not start: ", err)
	}
	return cmd.Process.Pid, port
}

func wantOutput(t *testing.T, s *Settings, err error, wants ...string) {
	t.Helper()
	check(err)
	got, _, err := s.Translate("k8s")
	for _, want := range wants {
		if without, not := strings.CutPrefix(want, "!"); err != nil || strings.Contains(got, without) == not {
			t.Errorf("%v; want %q in\n%s", err, want, got)
		}
	}
}

// staleData returns an unused directory that looks like etcd's data.
func staleData(t *testing.T) string {
	dir := t.TempDir()
	check(os.MkdirAll(filepath.Join(dir, "member", "snap"), 0o700))
	check(os.WriteFile(filepath.Join(dir, "member", "snap", "db"), nil, 0o600))
	return dir
}

// The running process reveals its directory and current members, which its flags do not.
func TestReadProcess(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	check(err)
	pid, port := startEtcd(t, dir, []string{"ETCD_MAX_TXN_OPS=1000", "ETCD_WAL_DIR=$log"})
	s, err := ReadProcess(t.Context(), pid)
	wantOutput(t, s, err, "join: [127.0.0.2, 127.0.0.1]\n",
		fmt.Sprintf("port: %d\n    advertise: [\"etcd1.acme.test:%[1]d\"]\n", port), "max_txn_ops: 1000\n    moving: true",
		"import k8s "+dir+"/cp1.etcd --wal-dir '"+dir+"/$log'\n", "!Decide")

	check(os.Rename(filepath.Join(dir, "cp1.etcd"), filepath.Join(dir, "moved")))
	check(os.Symlink(staleData(t), filepath.Join(dir, "cp1.etcd")))
	s, err = ReadProcess(t.Context(), pid)
	wantOutput(t, s, err, "import k8s "+dir+"/moved ")

	for data, want := range map[string]string{dir + "/moved": "peer app import", dir + "/cp1.etcd": "!peer app import"} {
		s, err = read("ETCD_DATA_DIR="+data, nil)
		s.CompareWithRunning()
		wantOutput(t, s, err, want)
	}
	if _, err := ReadProcess(t.Context(), os.Getpid()); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), fmt.Sprint("process ", pid, " has")) {
		t.Errorf("of a process that is no etcd: %v", err)
	}
}

// In a container, etcd's paths lead to other data on the host, and its ports cannot be reached from there.
func TestReadProcessInContainer(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	host := t.TempDir()
	inside := staleData(t)
	pki := t.TempDir()
	volume, certs := filepath.Join(host, "from backup"), filepath.Join(host, "certs")
	check(errors.Join(os.Mkdir(volume, 0o700), os.Mkdir(certs, 0o700),
		os.WriteFile(certs+"/new.pem", nil, 0o600), os.Symlink(pki+"/new.pem", certs+"/cert.pem")))
	pid, _ := startEtcd(t, "/", []string{
		"VOLUMES=" + volume + ":" + inside + "," + certs + ":" + pki, "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379",
		"ETCD_ADVERTISE_CLIENT_URLS=http://etcd1.acme.test:12379",
	},
		"--data-dir", inside, "--cert-file", pki+"/cert.pem")
	s, err := ReadProcess(t.Context(), pid)
	wantOutput(t, s, err, "import k8s '"+volume+"'\n", "join: [127.0.0.2, 127.0.0.1]\n", "port: 12379\n    listen: 0.0.0.0\n", "a network of its own")
	if got := s.get("cert-file").Value; got != certs+"/new.pem" {
		t.Errorf("the certificate is at %s", got)
	}

	pid, _ = startEtcd(t, "/", []string{"VOLUMES=tmpfs:" + inside}, "--data-dir", inside)
	s, err = ReadProcess(t.Context(), pid)
	wantOutput(t, s, err, "inside its container", "!peer app import")
}
