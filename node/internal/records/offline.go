package records

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/quorate/quorate/bootstrap"
	"github.com/quorate/quorate/bootstrap/rules"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/api"
	"github.com/quorate/quorate/node/internal/datadir"
	"github.com/quorate/quorate/node/internal/diagnosis"
	"github.com/quorate/quorate/node/internal/events"
)

// Stopped makes the archive of a node that does not run. All fields but Dir may be zero.
type Stopped struct {
	Dir           datadir.Dir
	Name, Cluster string
	Config        any                      // the redacted configuration
	Refusals      func() []problem.Problem // what a start would refuse
}

// offlineData is what a stopped node has left in its directory.
type offlineData struct {
	state      rules.State
	journal    []events.Event
	stateErr   error
	journalErr error
}

// Write writes the archive. It lists the files that cannot be made, so a corrupt directory is no error.
func (s Stopped) Write(ctx context.Context, w io.Writer) error {
	data, err := wait.RunDetached(ctx, make(chan struct{}, 1), s.read)
	if err != nil {
		return err
	}
	self := &machine{name: s.Name, id: data.state.ID}
	for _, e := range data.journal {
		self.name = cmp.Or(s.Name, e.Machine, self.name)
	}
	self.name = cmp.Or(self.name, "this machine")
	files := []source{
		{statusName, func(*Reports, context.Context) ([]byte, error) {
			return marshalIndent(map[string]any{"name": self.name, "id": self.id, "phase": diagnosis.Stopped, "problems": RedactProblems(s.problems(data))})
		}},
		{journalName, func(*Reports, context.Context) ([]byte, error) { return journalText(data.journal), data.journalErr }},
		{versionsName, func(*Reports, context.Context) ([]byte, error) { return marshalIndent(localVersions()) }},
		{diskName, func(*Reports, context.Context) ([]byte, error) { return diskUsage(s.Dir) }},
		{configName, func(*Reports, context.Context) ([]byte, error) {
			if s.Config == nil {
				return nil, errors.New("the configuration was not given, or is invalid")
			}
			return marshalIndent(s.Config)
		}},
	}
	in := index{Format: format, Time: time.Now(), Cluster: cmp.Or(s.Cluster, "unknown")}
	limited, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	self.response = new(Reports).buildPart(limited, files)
	machines := []*machine{self}
	if len(data.state.Peers) > 0 {
		machines = append(machines, &machine{name: "the other machines", why: "a stopped node cannot ask them; make another report on one that runs"})
	}
	return pack(ctx, w, in, machines)
}

func (s Stopped) read() (data offlineData, err error) {
	data.state, data.stateErr = bootstrap.LoadState(s.Dir.Path)
	data.journal, data.journalErr = events.ReadJournal(s.Dir.Journal(), time.Time{})
	_, err = os.Stat(s.Dir.Journal()[0])
	switch denied := errors.Join(data.stateErr, data.journalErr); {
	case errors.Is(denied, fs.ErrPermission):
		return data, datadir.Refuse("this user may not read "+s.Dir.Path,
			cmp.Or(data.journalErr, data.stateErr).Error(), "run the same command as root, or as the node's user", denied)
	case err != nil && errors.As(data.stateErr, new(*fs.PathError)):
		return data, datadir.Refuse("no node has used "+s.Dir.Path, "it has neither a journal nor a state file", "name the node's data directory", err)
	}
	return data, nil
}

// problems reports that no node was queried, and why one would not start.
func (s Stopped) problems(data offlineData) []problem.Problem {
	all := []problem.Problem{{
		Code: "not-asked",
		What: "no node was asked: this report is made from its data directory, and has the versions of the program that made it",
	}}
	if s.Refusals != nil {
		return append(all, s.Refusals()...)
	}
	if p, ok := errors.AsType[*problem.Error](data.stateErr); ok {
		all = append(all, p.Problem)
	}
	return all
}

// RecordOfflineChange records a change that this process has made to the directory of a stopped node.
func RecordOfflineChange(dir datadir.Dir, command, name string) {
	if !dir.HasJournal() && !dir.HasState() { // a restore into a new directory begins the journal
		return
	}
	lock, err := dir.Lock()
	if err != nil {
		return // a node has started meanwhile, and the journal is that node's now
	}
	defer lock.Unlock()
	log := events.NewLog()
	cfg := events.JournalConfig{Files: dir.Journal(), KeepFree: diagnosis.MinFreeBytes, Logger: slog.New(slog.DiscardHandler)}
	defer events.OpenJournal(log, cfg).Close()
	log.Add(api.ChangeEvent(api.CallerOf(context.Background()), command, name, nil))
}
