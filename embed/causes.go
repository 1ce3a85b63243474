package embed

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/problem"
)

// moreFiles is what helps where isNoFiles.
const moreFiles = "raise the limit of open files (LimitNOFILE= of the unit, or ulimit -n)"

func isNoFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// isScarce says that the process had not enough of something, which says nothing of its data.
func isScarce(err error) bool { return isNoFiles(err) || errors.Is(err, syscall.ENOMEM) }

// scarce is the refusal where isScarce.
func scarce(err error) error {
	if errors.Is(err, syscall.ENOMEM) {
		return problem.RefuseCause(ErrConfig, err, "no-memory", "the member cannot start because its process gets no more memory", err.Error(),
			"raise its limit (MemoryMax= of the unit, that of the container, or ulimit -v), then start again")
	}
	return problem.RefuseCause(ErrConfig, err, "too-many-files", "the member cannot start because its process may open no more files", err.Error(),
		moreFiles+", then start again")
}

func damaged(why string, cause error) error {
	return damagedSo(why, cause, "check the disk (dmesg, smartctl -a); move the data directory aside and restore a snapshot, or let this node join anew")
}

// damagedSo is damage for which there may be another cure than the usual one.
func damagedSo(why string, cause error, do string) error {
	return problem.RefuseCause(ErrDamaged, cause, "data-damaged", "the member's data is damaged", why, do)
}

func newerVersion(why string, cause error) error {
	return problem.RefuseCause(ErrVersion, cause, "data-newer", "the data was written by a newer version", why,
		"install that version again, or restore a snapshot made with this one")
}

func notWritable(dir string, err error) error {
	return problem.RefuseCause(ErrDir, err, "dir-not-writable", fmt.Sprintf("the directory %s cannot be used", dir), err.Error(), problem.Writable(dir, err))
}

func dirError(dir string, err error) error {
	switch {
	case disk.IsFull(err):
		return fullFor(dir, err.Error(), err)
	case isNoFiles(err):
		return scarce(err)
	}
	return notWritable(dir, err)
}

func fullFor(dir, why string, cause error) error {
	return problem.RefuseCause(ErrNoSpace, cause, "disk-full", "the member cannot start because the disk is full", why,
		disk.Room(dir, cause)+", then start again")
}
