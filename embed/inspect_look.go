package embed

// Directory is what a member directory holds, as Look finds it.
type Directory struct {
	Log    bool // there is a log
	Unborn bool // the log has nothing but its head: its member never said anything to anybody

	ClusterID, MemberID uint64 // of the log; 0 without one
	LastIndex, LastTerm uint64 // of its last entry; a term that cannot be read is 0
}

// Look reads what is in the directories of cfg without changing them, while no
// member runs there. It returns an error that wraps ErrDamaged if the log or
// the database makes no sense, and then what it found in the log; one that wraps
// ErrConfig if the log is not where WALDir says; and others if they cannot be read now.
func Look(cfg Config) (Directory, error) {
	hasLog, hasDB, err := present(cfg)
	if err != nil || !hasLog && !hasDB {
		return Directory{}, err
	}
	if !hasLog {
		db, err := readDB(dbPath(cfg))
		if err != nil {
			return Directory{}, unreadable("the database", dbPath(cfg), err)
		}
		return Directory{}, db.checkLogless(cfg)
	}
	log, err := readLog(walDir(cfg))
	if err != nil {
		return Directory{}, unreadable("the log in", walDir(cfg), err)
	}
	d := Directory{Log: true, ClusterID: uint64(log.cluster), MemberID: uint64(log.member), LastIndex: log.last, LastTerm: log.term}
	if !hasDB {
		d.Unborn = log.unborn()
		return d, nil
	}
	db, err := readDB(dbPath(cfg))
	if err != nil {
		return d, unreadable("the database", dbPath(cfg), err)
	}
	d.Unborn = unborn(db, log)
	return d, nil
}
