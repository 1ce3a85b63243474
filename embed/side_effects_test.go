//go:build unix

package embed_test

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/internal/testenv"
)

// Starting a member does not change the process's signals, loggers, HTTP handlers or metrics. The child inspects them
// before, during and after a member's run, and then sends itself a SIGTERM, which must not be caught.
func TestNoSideEffectsOnHost(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"=manners", dirEnv+"="+testenv.ShortDir(t))
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		t.Fatalf("%v\n%s", err, tail(errs.String()))
	}
	if ws, ok := exit.Sys().(syscall.WaitStatus); !ok || !ws.Signaled() || ws.Signal() != syscall.SIGTERM {
		t.Errorf("exited with %v, want an uncaught SIGTERM", exit)
	}
	if got := out.String(); got != "polite\n" {
		t.Errorf("%s%s", got, tail(errs.String()))
	}
}

// ignoredSignals reports whether SIGTERM, SIGINT and SIGHUP are ignored.
func ignoredSignals() [3]bool {
	return [3]bool{signal.Ignored(syscall.SIGTERM), signal.Ignored(syscall.SIGINT), signal.Ignored(syscall.SIGHUP)}
}

func checkHostSideEffects(dir string) {
	var logged bytes.Buffer
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil))) // which sets log's output too
	log.SetOutput(&logged)
	stdLog, defaultSlog := log.Default(), slog.Default()
	before, ignoredBefore := hostState(), ignoredSignals() // the host may run under nohup

	c := config(dir)
	c.Socket = dir + "/s"
	m := launchReady(c).write(10)
	during := hostState()
	must(m.stop())

	var effects []string
	for _, s := range []string{during, hostState()} {
		if s != before {
			effects = append(effects, "host changed:\n"+before+s)
		}
	}
	if logged.Len() > 0 || log.Default() != stdLog || slog.Default() != defaultSlog || log.Writer() != &logged {
		effects = append(effects, "the default loggers were used or replaced: "+logged.String())
	}
	if ignoredSignals() != ignoredBefore {
		effects = append(effects, "a signal is ignored")
	}
	if len(effects) > 0 {
		fmt.Println(strings.Join(effects, "\n"))
	} else {
		fmt.Println("polite")
	}
	must(syscall.Kill(os.Getpid(), syscall.SIGTERM))
	select {}
}

// hostState describes the global state that a member could change.
func hostState() string {
	var b strings.Builder
	for _, path := range []string{"/", "/metrics", "/health", "/livez", "/readyz", "/version",
		"/v3/kv/put", "/debug/pprof/", "/debug/vars", "/debug/requests"} {
		_, pattern := http.DefaultServeMux.Handler(httptest.NewRequest(http.MethodGet, path, nil))
		fmt.Fprintf(&b, "%s=%s ", path, pattern)
	}
	all, err := prometheus.DefaultGatherer.Gather()
	must(err)
	var names []string
	for _, f := range all {
		// Families without a sample are not gathered, so etcd's come and go; and
		// any use of promhttp.Handler, as by etcd's listener, registers its two.
		if n := f.GetName(); !strings.HasPrefix(n, "etcd_") && !strings.HasPrefix(n, "grpc_server_") && !strings.HasPrefix(n, "promhttp_metric_handler_") {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	fmt.Fprintf(&b, "%v %p\n", names, http.DefaultTransport)
	return b.String()
}
