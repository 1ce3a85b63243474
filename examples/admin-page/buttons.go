package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/node"
)

// admin has one method for each button.
type admin struct {
	n           *node.Node
	joinRequest atomic.Pointer[joinRequest]
	change      atomic.Pointer[secretChange]
	undo        atomic.Pointer[string] // the name of the data that the last restore has replaced
}

// errStale rejects a button on an outdated page, since the user agreed to something else.
var errStale = errors.New("things have changed since that page was shown, so nothing was done; please read it again")

// The note represents the product's data.
const noteKey = "/acme/note"

func (a *admin) readNote(ctx context.Context, _ *http.Request, v *view) error {
	if !a.n.Status().Quorum {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if got, err := a.n.Etcd().Get(ctx, noteKey); err == nil { // otherwise the page says that the machine does not work
		v.Note = new("")
		for _, kv := range got.Kvs {
			*v.Note = string(kv.Value)
		}
	}
	return nil
}

func (a *admin) writeNote(ctx context.Context, r *http.Request, v *view) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if _, err := a.n.Etcd().Put(ctx, noteKey, r.FormValue("note")); err != nil {
		log.Print("write the note: ", err)
		return errors.New("the note may not have been saved; look at it again when this machine works")
	}
	v.next = "/"
	return nil
}

// A joinRequest asks the user to admit a machine that knows the code.
type joinRequest struct {
	node.Applicant
	ID     string // keeps an outdated page from admitting another machine
	answer chan bool
}

func (a *admin) invite(ctx context.Context, _ *http.Request, v *view) error {
	v.next = "/invite" // which shows Pairing().Invitation
	_, err := a.n.Invite(ctx, node.InviteOptions{Allow: func(ctx context.Context, who node.Applicant) bool {
		q := &joinRequest{Applicant: who, ID: rand.Text(), answer: make(chan bool, 1)}
		a.joinRequest.Store(q)
		defer a.joinRequest.CompareAndSwap(q, nil)
		select {
		case yes := <-q.answer:
			return yes
		case <-ctx.Done():
			return false
		}
	}})
	return err
}

func (a *admin) allow(_ context.Context, r *http.Request, v *view) error {
	q, yes := a.joinRequest.Load(), r.FormValue("answer") == "yes"
	if q == nil || q.ID != r.FormValue("id") || !a.joinRequest.CompareAndSwap(q, nil) {
		return errStale
	}
	q.answer <- yes
	v.Done = []string{q.Name + " may join. Its own page says when it is ready."}
	if !yes {
		v.Done = []string{q.Name + " was not let in. The code no longer works."}
	}
	return nil
}

func (a *admin) accept(ctx context.Context, r *http.Request, v *view) error {
	v.Done = []string{"The code is accepted. The overview says when this machine works."}
	return a.n.Accept(ctx, r.FormValue("code"), node.AcceptOptions{GiveUpData: r.FormValue("give-up") != ""})
}

func (a *admin) unpair(ctx context.Context, _ *http.Request, v *view) error {
	v.Done = []string{"This machine is on its own again."}
	err := a.n.Unpair(ctx)
	if problemOf(err).Code != "pair-beside" {
		return err
	}
	if err := a.n.Leave(ctx, node.LeaveOptions{Force: true}); err != nil { // it is still a member
		return err
	}
	return a.n.Unpair(ctx)
}

func (a *admin) remove(ctx context.Context, r *http.Request, v *view) error {
	v.Done = []string{"The machine is off the list."}
	return a.n.Remove(ctx, r.FormValue("id"))
}

// previewTakeOver is a dry run: without Lost, TakeOver changes nothing.
func (a *admin) previewTakeOver(ctx context.Context, _ *http.Request, v *view) (err error) {
	v.TakeOver, err = a.n.TakeOver(ctx)
	return err
}

func (a *admin) takeOver(ctx context.Context, r *http.Request, v *view) error {
	if err := a.previewTakeOver(ctx, r, v); err != nil {
		return err
	}
	if r.FormValue("confirmed") != v.TakeOver.Confirm { // the sentence names the machines, and what becomes of them
		return errStale
	}
	report, err := a.n.TakeOver(ctx, node.TakeOverOptions{Lost: v.TakeOver.Lost})
	v.Done = report.Text
	return err
}

// giveUpData rejoins a machine that has stopped after a take-over.
func (a *admin) giveUpData(ctx context.Context, _ *http.Request, v *view) error {
	if !(view{Status: a.n.Status()}).Has("taken-over") {
		return errStale
	}
	v.Done = []string{"This machine has set its data aside, and gets the other data. The overview says when it works."}
	return a.n.GiveUpData(ctx)
}

func (a *admin) backup(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Disposition", `attachment; filename="acme-`+time.Now().Format("2006-01-02-1504")+`.backup"`)
	if err := a.n.Snapshot(r.Context(), w); err != nil {
		log.Print("backup: ", err)
		panic(http.ErrAbortHandler) // a truncated download must not look complete
	}
}

// report downloads the support report, which needs no quorum.
func (a *admin) report(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Disposition", `attachment; filename="acme-report-`+time.Now().Format("2006-01-02-1504")+`.zip"`)
	if err := a.n.Report(r.Context(), w); err != nil {
		log.Print("report: ", err)
		panic(http.ErrAbortHandler)
	}
}

func (a *admin) restore(ctx context.Context, r *http.Request, v *view) error {
	backup, _, err := r.FormFile("backup")
	if err != nil {
		return errors.New("no file has arrived; choose a backup")
	}
	defer backup.Close()
	restored, err := node.Remote{Socket: a.n.Socket()}.RestoreFrom(ctx, backup)
	if err != nil {
		return err
	}
	a.undo.Store(&restored.Kept)
	v.Done, v.Undo = []string{"The backup is restored."}, restored.Kept != ""
	return nil
}

func (a *admin) undoRestore(ctx context.Context, _ *http.Request, v *view) error {
	kept := a.undo.Load()
	if kept == nil {
		return errStale
	}
	if _, err := a.n.Restore(ctx, *kept); err != nil {
		return err
	}
	a.undo.CompareAndSwap(kept, nil)
	v.Done = []string{"The data is as it was before the restore."}
	return nil
}
