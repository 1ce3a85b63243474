package etcdconf

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A process is a running program, as Linux shows it below /proc.
type process struct {
	pid     int
	args    []string
	db, wal string // the links in /proc/PID/fd to its database and to a WAL segment
}

func (p process) procPath(names ...string) string {
	return filepath.Join(append([]string{"/proc", strconv.Itoa(p.pid)}, names...)...)
}

func (p process) readStrings(file string) ([]string, error) {
	text, err := os.ReadFile(p.procPath(file))
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00"), err
}

var etcdName = regexp.MustCompile(`^etcd([-_.]?v?\d.*)?$`)

func (p process) isNamedEtcd() bool { return etcdName.MatchString(filepath.Base(p.args[0])) }

// findFiles finds the database and the WAL that the process has open. Unlike its flags, open files cannot mislead.
func (p *process) findFiles() error {
	open, err := os.ReadDir(p.procPath("fd"))
	for _, fd := range open {
		link := p.procPath("fd", fd.Name())
		switch path, err := os.Readlink(link); {
		case errors.Is(err, fs.ErrPermission):
			return err
		case strings.HasSuffix(path, "/snap/db"):
			p.db = link
		case strings.HasSuffix(path, ".wal"):
			p.wal = link
		}
	}
	return err
}

// listRunning returns the etcds on this host, and an error if one of them may not be read.
func listRunning() (all []process, denied error) {
	entries, _ := os.ReadDir("/proc") // other systems have none
	for _, e := range entries {
		var p process
		p.pid, _ = strconv.Atoi(e.Name())
		if p.pid == 0 {
			continue
		}
		p.args, _ = p.readStrings("cmdline")
		if !p.isNamedEtcd() {
			continue
		}
		if err := p.findFiles(); errors.Is(err, fs.ErrPermission) {
			denied = err
		} else if p.db != "" { // a gateway or a proxy has no database
			all = append(all, p)
		}
	}
	return all, denied
}

func describeProcesses(all []process) string {
	var texts []string
	for _, p := range all {
		db, _ := os.Readlink(p.db)
		texts = append(texts, fmt.Sprintf("process %d has %s", p.pid, quoteTruncated(db)))
	}
	return cmp.Or(strings.Join(texts, ", "), "no etcd runs on this host")
}

func permissionError(err error) error {
	return configError("the running etcd cannot be read", err.Error(), "run this command as root")
}

// findProcess returns the process with that ID, or the only etcd if pid is 0.
func findProcess(pid int) (p process, err error) {
	all, denied := listRunning()
	switch {
	case pid != 0:
	case denied != nil:
		return p, permissionError(denied)
	case len(all) == 0:
		return p, configError("no running etcd was found",
			"no process of that name has a database open",
			"start etcd, and run this command on its host, as root; or name its configuration: peer config from-etcd FILE")
	case len(all) > 1:
		return p, configError("several etcds run on this host",
			describeProcesses(all),
			fmt.Sprintf("name the one that is meant, as in: peer config from-etcd --pid %d", all[0].pid))
	default:
		return all[0], nil
	}
	p.pid = pid
	if p.args, err = p.readStrings("cmdline"); err == nil {
		err = p.findFiles()
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return p, permissionError(err)
	case p.db == "":
		return p, configError(fmt.Sprintf("process %d is not a running etcd", pid),
			"it has exited, or has no database of etcd open; "+describeProcesses(all),
			"name etcd itself, not a script or container that has started it; or leave out --pid")
	}
	return p, nil
}

// ReadProcess returns the settings of the etcd that runs as the process pid, or of the only one on this host if pid is
// 0. Its paths are those of this host, and its members are those that it lists now.
func ReadProcess(ctx context.Context, pid int) (*Settings, error) {
	p, err := findProcess(pid)
	if err != nil {
		return nil, err
	}
	s, err := p.readSettings()
	if err != nil {
		return nil, err
	}
	if err := s.readMembers(ctx, p); err != nil { // first, since it reads the paths as etcd sees them
		return nil, err
	}
	s.mapCertPaths(p.toHostPath)
	p.findData(s)
	return s, nil
}

// readSettings reads the arguments and the environment as etcd did.
func (p process) readSettings() (*Settings, error) {
	where := fmt.Sprint("process ", p.pid)
	r := &reader{vars: map[string]string{}, literal: true, Machine: Machine{ReadFile: p.readFile}}
	environment, err := p.readStrings("environ")
	if err == nil {
		r.env.dir, err = p.readLink(p.procPath("cwd"))
	}
	if err != nil {
		return nil, permissionError(err)
	}
	for _, variable := range environment {
		r.assign(variable, where)
	}
	r.readFlags(p.args[1:], where)
	file, err := r.finish()
	if err != nil {
		return nil, err
	}
	if !p.isNamedEtcd() && !slices.ContainsFunc(r.env.all, func(s Setting) bool { return strings.HasSuffix(s.Name, "-client-urls") }) {
		return nil, configError(where+" has no settings of etcd",
			"it may be a program with an etcd inside, such as k3s",
			"name the file in which it keeps that etcd's configuration: peer config from-etcd FILE")
	}
	if fi, err := os.Stat(p.resolve(file)); file != "" && err == nil && fi.ModTime().After(p.startTime()) {
		r.env.addNote("%s was changed after etcd had started, so its ports and certificates may not be those in use", file)
	}
	return &r.env, nil
}

// startTime returns a time up to two seconds after the start of the process.
func (p process) startTime() time.Time {
	const startField, tick = 19, 10 * time.Millisecond // counted after the program's name
	stat, _ := os.ReadFile(p.procPath("stat"))
	uptime, _ := os.ReadFile("/proc/uptime")
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var ticks, up int64
	if _, err := fmt.Sscanf(string(uptime), "%d", &up); err != nil || len(fields) <= startField {
		return time.Now()
	}
	ticks, _ = strconv.ParseInt(fields[startField], 10, 64)
	return time.Now().Add(time.Duration(ticks)*tick - time.Duration(up-1)*time.Second)
}

// findData sets data-dir and wal-dir to the directories of this host whose files the process has open.
func (p process) findData(s *Settings) {
	const db = "/member/snap/db"
	opened, _ := p.readLink(p.db)
	dir, found := strings.CutSuffix(cmp.Or(p.hostPath(s.dataDir()+db, p.db), p.hostPath(opened, p.db)), db)
	if !found {
		s.markUncertain("etcd has its data in %s inside its container, and no directory of this host is mounted there: "+
			"while it runs, save the data with etcdctl snapshot save, and import that file", s.dataDir())
		return
	}
	s.set("data-dir", cmp.Or(dir, "/"), "")
	opened, _ = p.readLink(p.wal)
	switch wal := p.hostPath(opened, p.wal); {
	case sameFile(filepath.Join(dir, "member", "wal", filepath.Base(opened)), p.wal):
		s.set("wal-dir", "", "")
	case wal != "":
		s.set("wal-dir", filepath.Dir(wal), "")
	default:
		s.markUncertain("etcd has its WAL in %s inside its container, and no directory of this host is mounted there: "+
			"while it runs, save the data with etcdctl snapshot save, and import that file", filepath.Dir(opened))
	}
}

// CompareWithRunning withholds the import command if the configured data directory has data, but the running etcd uses
// other data.
func (s *Settings) CompareWithRunning() {
	db := filepath.Join(s.dataDir(), "member", "snap", "db")
	if _, err := os.Stat(db); err != nil {
		return
	}
	if all, _ := listRunning(); len(all) > 0 && !slices.ContainsFunc(all, func(p process) bool { return sameFile(db, p.db) }) {
		s.markUncertain("the directory %s has data that no running etcd uses (%s)", s.dataDir(), describeProcesses(all))
	}
}
