package node_test

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

const planted = "planted-by-the-test"

type refusing struct{ Word string }

func (r refusing) Validate() error {
	if r.Word != "" {
		return errors.New(planted)
	}
	return nil
}

// unpack returns the files of an archive, with the heap profile unpacked too.
func unpack(t *testing.T, archive []byte) map[string]string {
	t.Helper()
	z, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, f := range z.File {
		r, err := f.Open()
		if err == nil && strings.HasSuffix(f.Name, ".pprof") {
			r, err = gzip.NewReader(r)
		}
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[f.Name] = string(content)
	}
	return files
}

func TestReportHoldsNoSecret(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	ctx, cancel := context.WithCancel(testContext(t, time.Minute))
	defer cancel()
	secret, password := node.NewSecret(), filepath.Join(t.TempDir(), "password")
	os.WriteFile(password, []byte(planted), 0o600)
	cfgs := clusterConfigs(t, 3)
	var nodes []*node.Node
	for i := range cfgs {
		cfgs[i].Secret, cfgs[i].Apps = node.SecretText(secret), []node.App{{Name: "shop", Port: reservePorts(t, 1), PasswordFile: password}}
		nodes = append(nodes, start(t, cfgs[i]))
	}
	n, lone := nodes[0], clusterConfigs(t, 1)[0] // lone looks for other machines, and fails with the error of a command
	lone.Join, lone.Voters = nil, 3
	lone.Discover = func(context.Context) ([]string, error) { return nil, errors.New("find --token " + planted) }
	searcher := start(t, lone)
	put(t, ctx, n)

	fail := errors.New(planted)
	q := recipes.NewQueue[string](n, "jobs", recipes.QueueOptions{MaxAttempts: 1})
	go pprof.Do(ctx, pprof.Labels("customer", planted), func(ctx context.Context) {
		q.Consume(ctx, 1, func(context.Context, *recipes.Delivery[string]) error { return fail })
	})
	go schedule.Run(ctx, n, "tick", schedule.Every(time.Second), func(context.Context, *schedule.Job) error { return fail })
	mine := setting.New(n, "limits", refusing{})
	_, err1 := q.Enqueue(ctx, planted, recipes.ItemOptions{ID: planted, Key: planted})
	_, err2 := setting.New(n, "limits", map[string]string{}).Set(ctx, map[string]string{"Word": planted})
	_, err3 := n.Etcd().Put(ctx, planted, planted)
	_, err4 := n.Election("vip").Campaign(ctx, planted)
	_, err5 := n.Register(ctx, recipes.Instance{Service: "web", Addr: "10.0.0.1:80", Metadata: map[string]string{planted: planted}},
		recipes.RegisterOptions{Check: &recipes.Check{Probe: func(context.Context) error { return fail }, Interval: 100 * time.Millisecond}, NoWait: true})
	cert, err6 := n.AppCertificate(ctx, "shop")
	if err := errors.Join(err1, err2, err3, err4, err5, err6); err != nil {
		t.Fatal(err)
	}
	n.Accept(ctx, planted)
	nodes[2].Close()
	for kind, at := range map[string]*node.Node{"item_dead": n, "run_failed": n, "setting_refused": n, "check_failed": n, "problem": searcher} {
		eventually(t, "the journal has the planted text in "+kind, at, func() bool {
			mine.Load()
			j, _ := at.Journal(ctx)
			return slices.ContainsFunc(j.Events, func(e node.Event) bool { return e.Type == kind && strings.Contains(e.Text+e.Error, planted) })
		})
	}

	files := map[string]string{}
	for at, machines := range map[*node.Node]int{n: 2, searcher: 1} {
		var got map[string]string
		eventually(t, "the machines answer in time", at, func() bool {
			var b bytes.Buffer
			if err := (node.Remote{Socket: at.Socket()}).Report(ctx, &b); err != nil {
				t.Fatal(err)
			}
			got = unpack(t, b.Bytes())
			return len(got) == 1+8*machines && !strings.Contains(strings.Join(slices.Collect(maps.Keys(got)), " "), "trouble")
		})
		for name, content := range got {
			files[fmt.Sprint(machines, "/", name)] = content
		}
	}
	for name, content := range files {
		for _, text := range []string{planted, secret[len(secret)-20:], "PRIVATE KEY", strings.Split(cert.Key, "\n")[1]} {
			if at := strings.Index(content, text); at >= 0 {
				t.Errorf("%s has %q", name, content[max(0, at-200):at+len(text)])
			}
		}
	}
	own := "2/1-" + cfgs[0].Name + "/"
	for name, want := range map[string]string{
		"2/report.json": "it is unreachable at", own + "status.json": `"phase": "running"`, own + "journal.jsonl": `"type":"item_dead"`,
		own + "config.json": `"has_password": true`, own + "versions.json": `"go": "go1`, own + "metrics.txt": "quorate_events_total",
		own + "goroutines.txt": "TestReportHoldsNoSecret", own + "heap.pprof": "inuse_space", own + "disk.json": `"free_bytes"`,
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %s", name, want)
		}
	}

	nodes[1].Close()
	if err := n.Report(ctx, io.Discard); err != nil {
		t.Errorf("without a majority: %v", err)
	}
}

// zipOf packs names and contents.
func zipOf(files ...string) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for f := range slices.Chunk(files, 2) {
		w, _ := z.Create(f[0])
		io.WriteString(w, f[1])
	}
	z.Close()
	return b.Bytes()
}

const (
	reportIndex = `{"format": 1, "time": "2026-01-01T08:00:00+01:00", "cluster": "acme", ` +
		`"machines": [{"name": "a", "dir": "1-a"}, {"name": "b", "missing": "off"}]}`
	reportEvent = `{"id":"b-1","time":"2026-01-01T03:00:00Z","type":"crashed","text":"cut"}` + "\n"
)

// The first case is format 1, which all later versions must read.
func TestReadReport(t *testing.T) {
	t.Parallel()
	intact := func(top, journal string) []byte {
		return zipOf(top+"report.json", reportIndex, top+"1-a/versions.json", `{"quorate": "v1"}`,
			top+"1-a/status.json", `{"problems": [{"code": "space-low", "what": "full"}]}`, top+"1-a/journal.jsonl", journal)
	}
	for name, tt := range map[string]struct {
		archive          []byte
		refusal, trouble string
	}{
		"whole":          {archive: intact("", reportEvent)},
		"packed again":   {archive: intact("../from customer/", reportEvent)},
		"damaged lines":  {archive: intact("", "{}\n"+reportEvent+reportEvent[:40]), trouble: "2 lines of journal.jsonl cannot be read"},
		"a huge journal": {archive: intact("", reportEvent+strings.Repeat(" ", 9<<20)), trouble: "journal.jsonl has more than"},
		"cut off":        {archive: intact("", reportEvent)[:200], refusal: "is truncated"},
		"empty":          {refusal: "not a zip file"},
		"another zip":    {archive: zipOf("a.txt", "a"), refusal: "it has no report.json"},
		"newer":          {archive: zipOf("report.json", `{"format": 2, "machines": 3}`), refusal: "a newer version"},
		"a huge index":   {archive: zipOf("report.json", reportIndex+strings.Repeat(" ", 1<<20)), refusal: "report.json has more than"},
		"many machines":  {archive: zipOf("report.json", `{"format": 1, "machines": [`+strings.Repeat("{},", 1000)+`{}]}`), refusal: "more than 1000"},
	} {
		r, err := node.ReadReport(bytes.NewReader(tt.archive), int64(len(tt.archive)))
		switch {
		case tt.refusal != "":
			if !errors.Is(err, node.ErrReport) || !strings.Contains(err.Error(), tt.refusal) {
				t.Errorf("%s: %v", name, err)
			}
		case err != nil || len(r.Events) != 1 || r.Events[0].Machine != "a" || r.Machines[0].Version != "v1" ||
			len(r.Machines[0].Problems) != 1 || r.Machines[1].Missing != "off":
			t.Errorf("%s: %+v, %v", name, r, err)
		case !strings.Contains(strings.Join(r.Machines[0].Trouble, ";"), tt.trouble) || (tt.trouble == "" && r.Machines[0].Trouble != nil):
			t.Errorf("%s: the trouble is %q", name, r.Machines[0].Trouble)
		}
	}
}

// Memory use is bounded, however well the archive compresses.
func TestReadReportIsBounded(t *testing.T) {
	t.Parallel()
	read := func(archive []byte) (node.Report, error) {
		return node.ReadReport(bytes.NewReader(archive), int64(len(archive)))
	}
	long := strings.Repeat("x", 60_000)
	index := `{"format": 1, "machines": [{"dir": "a", "name": "` + long + `"}` + strings.Repeat(`, {"missing": "off"}`, 999) + `]}`
	for _, line := range []string{reportEvent, strings.Replace(reportEvent, "cut", long, 1)} {
		r, err := read(zipOf("report.json", index, "a/journal.jsonl", strings.Repeat(line, 100)))
		kept := 0
		for _, e := range r.Events {
			kept += len(e.Text) + len(e.Machine)
		}
		if err != nil || len(r.Events) == 0 || len(r.Events) > 64 || kept > 32<<10 {
			t.Errorf("a thousandth of a report has %d events with %d bytes: %v", len(r.Events), kept, err)
		}
	}
	if _, err := read(zipOf(slices.Repeat([]string{long, ""}, 100)...)); err == nil || !strings.Contains(err.Error(), "far more files") {
		t.Errorf("a huge list of files: %v", err)
	}
}

// A report is available even if the node cannot start.
func TestReportStopped(t *testing.T) {
	t.Parallel()
	ctx, cfg := testContext(t, time.Minute), node.Config{Name: "box1", DataDir: testenv.ShortDir(t)}
	if err := node.ReportStopped(ctx, io.Discard, cfg.DataDir, nil); !errors.Is(err, node.ErrDataDir) {
		t.Errorf("before the first start: %v", err)
	}
	n := start(t, cfg)
	if s := n.Status(); s.Quorate != node.QuorateVersion() {
		t.Errorf("the status has the version %q", s.Quorate)
	}
	if err := errors.Join(n.Close(), os.WriteFile(filepath.Join(cfg.DataDir, "state.json"), []byte("{"), 0o600),
		os.Remove(filepath.Join(cfg.DataDir, "state.copy"))); err != nil {
		t.Fatal(err)
	}
	for _, known := range []*node.Config{&cfg, nil} {
		eventually(t, "the report tells why the node does not start", n, func() bool {
			var b bytes.Buffer
			if err := node.ReportStopped(ctx, &b, cfg.DataDir, known); err != nil {
				t.Fatal(err)
			}
			r, err := node.ReadReport(bytes.NewReader(b.Bytes()), int64(b.Len()))
			if err != nil || r.Machines[0].Quorate != node.QuorateVersion() || r.Machines[0].Version == r.Machines[0].Quorate {
				t.Fatalf("%+v, %v", r, err)
			}
			return slices.ContainsFunc(r.Machines[0].Problems, func(p node.Problem) bool { return p.Code == "state-damaged" }) &&
				slices.ContainsFunc(r.Incidents, func(in node.Incident) bool { return in.Machine == "box1" && in.End.IsZero() })
		})
	}
}
