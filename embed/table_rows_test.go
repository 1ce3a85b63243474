//go:build unix

package embed_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/embed"
)

var rows = map[string]row{
	"start, stop, start": {run: func(dir string) error {
		for range 3 {
			if err := launchReady(config(dir)).write(100).stop(); err != nil {
				return err
			}
		}
		return nil
	}},
	"stop before ready": {run: func(dir string) error {
		c := config(dir)
		c.Socket = filepath.Join(dir, "s")
		c.InitialCluster = map[string]string{c.Name: c.PeerURL, "b": "http://127.0.0.1:1"}
		return launch(c).stop()
	}},
	// etcd alone would start it without a voter, and so never have a leader.
	"stopped in the first instant, started again": {run: func(dir string) error {
		createEmptyWAL(dir)
		return launchReady(config(dir)).write(1).stop()
	}},
	"stop twice": {run: func(dir string) error {
		m := launchReady(config(dir))
		return errors.Join(m.stop(), m.stop())
	}},
	"disk full under a running member": {
		run: func(dir string) error { return fillDisk(launchReady(config(dir))) },
		is:  embed.ErrNoSpace, exit: 1,
		what: []string{"died", "disk is full"}, why: []string{"file too large"}, do: []string{"file size limit", "restart the process"},
	},
	"disk full at the start": {
		run: func(dir string) error { limitFileSize(1 << 20); return startError(config(dir)) },
		is:  embed.ErrNoSpace, exit: 1,
		what: []string{"disk is full"}, why: []string{"file too large"}, do: []string{"file size limit"},
	},
	"free space under the guard": {
		run: writeWithLowSpace,
		is:  embed.ErrNoSpace, exit: 1,
		what: []string{"writes are refused", "nearly full"}, why: []string{"MiB are free"}, do: []string{"df -h"},
	},
	"damaged log": {
		run: func(dir string) error {
			populateDir(dir)
			flip(walFile(dir), 4<<10)
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"the WAL ends at entry"}, do: []string{"restore a snapshot"},
	},
	// etcd alone would truncate the WAL there and start, and then lose new writes.
	"log that lost its end": {
		run: func(dir string) error {
			populateDir(dir)
			must(os.Truncate(walFile(dir), 4<<10))
			must(os.Truncate(walFile(dir), 64<<20))
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"the WAL ends at entry", "entries are lost"}, do: []string{"restore a snapshot"},
	},
	"log gone": {
		run: func(dir string) error {
			populateDir(dir)
			must(os.RemoveAll(filepath.Dir(walFile(dir))))
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"no WAL"}, do: []string{"restore a snapshot"},
	},
	"damaged database": {
		run: func(dir string) error {
			populateDir(dir)
			overwrite(dbFile(dir), 2*int64(os.Getpagesize()))
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"database"}, do: []string{"restore a snapshot"},
	},
	"database cut short": {
		run: func(dir string) error {
			populateDir(dir)
			must(os.Truncate(dbFile(dir), 3*int64(os.Getpagesize())))
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"database"}, do: []string{"restore a snapshot"},
	},
	"database gone": {
		run: func(dir string) error {
			populateDir(dir)
			must(os.Remove(dbFile(dir)))
			return startError(config(dir))
		},
		is: embed.ErrDamaged, exit: 1,
		what: []string{"corrupt"}, why: []string{"no database"}, do: []string{"restore a snapshot"},
	},
	// These three unavoidably crash the process. In the first, an etcd goroutine gets SIGBUS for a missing mapped page,
	// which cannot be recovered there; in the other two, etcd panics.
	"database cut short under a running member": {
		run: func(dir string) error {
			c := config(dir)
			// etcd commits each entry. If the member's own commit came first, only the member would die.
			c.EtcdConfig = func(e *embed.EtcdConfig) { e.BackendBatchLimit, e.BackendBatchInterval = 1, time.Hour }
			m := launchReady(c).write(100)
			must(os.Truncate(dbFile(dir), 0))
			m.write(10000)
			<-m.ctx.Done()
			return errors.New("the process survived")
		},
		exit: 2, what: []string{"SIGBUS"},
	},
	"database overwritten under a running member": {
		run: func(dir string) error {
			c := config(dir)
			c.OnFatal = func(err error) { os.Stderr.WriteString("last word: " + err.Error() + "\n") }
			// The apply loop commits every entry. If the backend's timer found the corruption instead, the panic would
			// bypass the logger; see the next row.
			c.EtcdConfig = func(e *embed.EtcdConfig) { e.BackendBatchLimit, e.BackendBatchInterval = 1, time.Hour }
			m := launchReady(c).write(1000)
			overwrite(dbFile(dir), 0)
			m.write(20000)
			<-m.ctx.Done()
			return errors.New("the process survived")
		},
		exit: 2, what: []string{"last word: the member died"},
	},
	"database overwritten, found by the backend's timer": {
		run: func(dir string) error {
			c := config(dir)
			c.EtcdConfig = func(e *embed.EtcdConfig) { e.BackendBatchLimit, e.BackendBatchInterval = 1<<30, 200*time.Millisecond }
			m := launchReady(c).write(1000)
			// The member's own commits must not find the corruption, since they survive the panic. They stop within a
			// second after a burst of writes, and one write triggers no new one.
			time.Sleep(2 * time.Second)
			overwrite(dbFile(dir), 0)
			m.write(1)
			<-m.ctx.Done()
			return errors.New("the process survived")
		},
		exit: 2, what: []string{"panic: "}, // printed by the runtime
	},
	"directory of another member": {
		run: func(dir string) error {
			populateDir(dir)
			c := config(dir)
			c.Name = "b"
			return startError(c)
		},
		is: embed.ErrOtherMember, exit: 1,
		what: []string{"belongs to another member"}, why: []string{`"a"`, `"b"`}, do: []string{"its own directory"},
	},
	"directory of a newer version": {
		run: func(dir string) error {
			populateDir(dir)
			setVersion(dir, "meta", "storageVersion")
			return startError(config(dir))
		},
		is: embed.ErrVersion, exit: 1,
		what: []string{"newer version"}, why: []string{"storage version is 3.99"}, do: []string{"install that version"},
	},
	"cluster of a newer version": {
		run: func(dir string) error {
			populateDir(dir)
			setVersion(dir, "cluster", "clusterVersion")
			return startError(config(dir))
		},
		is: embed.ErrVersion, exit: 1,
		what: []string{"newer version"}, why: []string{"cluster version is 3.99"}, do: []string{"install that version"},
	},
	"two processes on one directory": {
		run: func(dir string) error {
			defer startHelper("hold", dir).kill()
			return startError(config(dir))
		},
		is: embed.ErrDirInUse, exit: 1,
		what: []string{"is in use"}, why: []string{"process ", " holds its lock"}, do: []string{"stop that process", "ps -fp"},
	},
	"directory not writable": {
		run: func(dir string) error {
			must(os.Chmod(dir, 0o500))
			if os.Getuid() == 0 { // root ignores file modes
				must(os.Chown(dir, 65534, 65534))
				must(syscall.Setuid(65534))
			}
			return startError(config(dir))
		},
		is: embed.ErrDir, exit: 1,
		what: []string{"cannot be used"}, why: []string{"permission denied"}, do: []string{"chown", "chmod"},
	},
	"port in use": {
		run: func(dir string) error {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(err)
			defer l.Close() // keeps the garbage collector from closing it before the start
			c := config(dir)
			c.PeerURL = "http://" + l.Addr().String()
			return startError(c)
		},
		is: embed.ErrPortInUse, exit: 1,
		what: []string{"http://127.0.0.1:", "is in use"}, why: []string{"bind"}, do: []string{"ss -lptn"},
	},
	"no file left to open at the raft port": {run: acceptWithoutDescriptors},
	"no file left to open for a while":      {run: runWithoutDescriptors},
	"no file left to open at the start": {
		run: startWithoutDescriptors,
		is:  embed.ErrConfig, exit: 1,
		what: []string{"has too many open files"}, why: []string{"too many open files"}, do: []string{"LimitNOFILE="},
	},
	"database open in another program": {
		run: startWithLockedDB,
		is:  embed.ErrDirInUse, exit: 1,
		what: []string{"database", "is in use"}, why: []string{"another program"}, do: []string{"fuser"},
	},
	"killed when it had just made its database": {run: func(dir string) error {
		must(os.MkdirAll(filepath.Dir(dbFile(dir)), 0o700))
		must(os.WriteFile(dbFile(dir), nil, 0o600))
		return launchReady(config(dir)).stop()
	}},
	"socket path too long": {
		run: func(dir string) error {
			c := config(dir)
			c.Socket = "/run/" + strings.Repeat("x", 108-len("/run/"))
			return startError(c)
		},
		is: embed.ErrSocket, exit: 1,
		what: []string{"too long"}, why: []string{"108 bytes", "107"}, do: []string{"shorter path"},
	},
	"socket of a killed process": {run: func(dir string) error {
		startHelper("hold", dir).kill()
		if _, err := os.Lstat(filepath.Join(dir, "s")); err != nil {
			return err // it should have been left behind
		}
		c := config(dir)
		c.Socket = filepath.Join(dir, "s")
		return launchReady(c).stop()
	}},
	"socket of a living process": {
		run: func(dir string) error {
			l, err := net.Listen("unix", filepath.Join(dir, "s"))
			must(err)
			defer l.Close()
			c := config(dir)
			c.Socket = filepath.Join(dir, "s")
			return startError(c)
		},
		is: embed.ErrSocket, exit: 1,
		what: []string{"is in use"}, why: []string{"listens"}, do: []string{"ss -lxp"},
	},
	"socket of a living process that is busy": {
		run: startWithBusySocket,
		is:  embed.ErrSocket, exit: 1,
		what: []string{"is in use"}, why: []string{"listens"}, do: []string{"ss -lxp"},
	},
	"second start after a death": {
		run: func(dir string) error {
			fillDisk(launchReady(config(dir)))
			return startError(config(dir))
		},
		is: embed.ErrRestartProcess, exit: 1,
		what: []string{"died on this directory"}, why: []string{"still use"}, do: []string{"restart the process"},
	},
	"second start after a death in the start": {
		run: func(dir string) error {
			limitFileSize(1 << 20)
			if err := startError(config(dir)); !errors.Is(err, embed.ErrNoSpace) {
				return err
			}
			limitFileSize(unix.RLIM_INFINITY)
			return startError(config(dir))
		},
		is: embed.ErrRestartProcess, exit: 1,
		what: []string{"died on this directory"}, why: []string{"still use", "disk is full"}, do: []string{"restart the process"},
	},
	"look after a death": {
		run: func(dir string) error {
			fillDisk(launchReady(config(dir)))
			_, err := embed.Inspect(config(dir))
			return err
		},
		is: embed.ErrRestartProcess, exit: 1,
		what: []string{"died on this directory"}, why: []string{"still use"}, do: []string{"restart the process"},
	},
	"start again after a refusal": {run: func(dir string) error {
		populateDir(dir)
		b, err := os.ReadFile(dbFile(dir))
		must(err)
		overwrite(dbFile(dir), 2*int64(os.Getpagesize()))
		if err := startError(config(dir)); !errors.Is(err, embed.ErrDamaged) {
			return err
		}
		must(os.WriteFile(dbFile(dir), b, 0o600)) // undo the corruption
		return launchReady(config(dir)).stop()
	}},
}

// helpers are other processes that rows need.
var helpers = map[string]func(dir string){
	"manners":  checkHostSideEffects,
	"families": printFamilyCount,
	"stuck":    startStuck,
	"hold": func(dir string) {
		c := config(dir)
		c.Socket = filepath.Join(dir, "s")
		launchReady(c)
		os.Stdout.WriteString("holding\n")
		os.Stdin.Read(make([]byte, 1)) // until it is killed or its parent exits
	},
}
