package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/observe"
	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/settingform"
	"github.com/quorate/quorate/recipes/internal/session"
)

// skippedRowsID identifies the rows that a run has left out, among the failures of a derivation.
const skippedRowsID = "skipping a row"

// A derivation is one call of Derive.
type derivation[R comparable] struct {
	DeriveOptions
	c       *Client
	name    string
	compute func(*Tx) (R, error)
	apply   func(context.Context, R) error
	inputs  *deriveInputs

	failing             failingKeys[string]
	computing, applying deriveStep
	last                *R // what apply has last got, even if it has failed
	restUntil           time.Time
	hasSecret           bool // compute has read one
}

// A deriveStep has the failures of one function of a derivation.
type deriveStep struct {
	name    string
	failed  int
	retryAt time.Time // zero after a success
}

// A derivationError is a failure that Derive itself has found. Unlike the program's errors, it quotes no setting.
type derivationError struct{ error }

func (e derivationError) Unwrap() error { return e.error }

// run computes the result, and applies it unless that is done, or has failed and must wait for its retry.
func (d *derivation[R]) run(ctx context.Context) {
	var result R
	var isSame bool
	unreadable := d.inputs.chooseRevision(ctx)
	took := d.call(ctx, &d.computing, func(ctx context.Context) (err error) {
		if unreadable != nil {
			return derivationError{unreadable}
		}
		return d.read(ctx, func(tx *Tx) error {
			result, err = d.compute(tx)
			isSame = d.last != nil && *d.last == result // here, since the comparison of an interface may panic
			return err
		})
	})
	d.restUntil = time.Now().Add(min(deriveRestFactor*took, maxDeriveRest))
	if hasFailed := !d.computing.retryAt.IsZero(); hasFailed || ctx.Err() != nil {
		return
	}
	if isRetryDue := !d.applying.retryAt.IsZero() && time.Until(d.applying.retryAt) <= 0; isSame && !isRetryDue {
		return
	}
	d.last = new(result)
	d.call(ctx, &d.applying, func(ctx context.Context) error { return d.apply(ctx, result) })
}

// read calls fn in a transaction that only reads, and follows what it has read, also if it fails.
func (d *derivation[R]) read(ctx context.Context, fn func(*Tx) error) error {
	tx := newTx(ctx, d.c, txSnapshot{rev: d.inputs.rev})
	if d.SkipUndecodable {
		tx.skipped = new(skippedRows)
	}
	if d.inputs.isCurrent { // a scan needs quorum
		tx.scans = map[string]*tableScan{}
	}
	tx.readBatches(d.inputs.lastKeys, clientv3.WithSerializable())
	session.Deriving.Add(1)
	defer func() {
		session.Deriving.Add(-1)
		tx.undo.revert()
		d.inputs.follow(tx)
		d.hasSecret = d.hasSecret || tx.readSecret
	}()
	err := tx.call(fn)
	d.failing.forget(skippedRowsID)
	if tx.skipped != nil && tx.skipped.count > 0 {
		d.failing.recordLasting(skippedRowsID, skippedRowsID, tx.skipped.err())
	}
	if fault := d.checkRun(tx, err); fault != nil {
		return derivationError{fault}
	}
	return err
}

// checkRun returns why the result of a run must not be applied, apart from the error err of compute.
func (d *derivation[R]) checkRun(tx *Tx, err error) error {
	const where = " in the function that computes an output"
	mustBeCurrent := d.last == nil && !d.StartStale
	for _, cache := range tx.caches {
		if f := cache.Fresh; f.Err != nil && (f.Revision < firstWriteRevision || mustBeCurrent) {
			return fmt.Errorf("a setting, a service or Keys has no usable data: %w", f.Err)
		}
	}
	switch {
	case tx.badSetting != nil:
		return tx.badSetting
	case isRetryRequest(err):
		return optionError("RetryAfter"+where, "its result would never be applied", "return it from the function that applies the output")
	case len(tx.dirtyKeys)+tx.countWrites() > 0:
		return optionError("a write"+where, "it may run at any time, and without quorum", "write in the function that applies the output")
	case tx.triedView || tx.nestedReads != nil:
		return optionError("a view or a transaction"+where, "its rows would be of another revision", "read the rows through the Tx")
	}
	return tx.err
}

// call calls one of the functions as a Reconciler would, and returns how long that took.
func (d *derivation[R]) call(ctx context.Context, step *deriveStep, fn func(context.Context) error) time.Duration {
	result := d.c.callHandler(ctx, "derivation", d.name, d.TimeLimit, func(ctx context.Context) error { return d.callRedacted(ctx, fn) })
	pause, again, isFailure := d.failing.recordResult(step.name, step.name, result, &step.failed)
	step.retryAt = time.Time{}
	if again {
		step.retryAt = time.Now().Add(max(pause, minCallInterval))
	}
	if isFailure {
		e := observe.Event{Type: "key_failed", Name: d.name, Text: "a program has failed to " + step.name + " this output", Error: result.err.Error()}
		d.c.observer.Warn(e, "output", d.name, "pause", pause)
	}
	return result.took
}

// callRedacted calls fn. Once a secret setting has been read, it replaces the program's error or panic.
func (d *derivation[R]) callRedacted(ctx context.Context, fn func(context.Context) error) error {
	defer func() {
		if d.hasSecret && recover() != nil {
			panic(settingform.Redacted)
		}
	}()
	err := fn(ctx)
	if err == nil || !d.hasSecret {
		return err
	}
	if _, isOwn := err.(derivationError); isOwn || isRetryRequest(err) {
		return err
	}
	return errors.New(settingform.Redacted)
}

func (d *derivation[R]) describeFailure(_ int, first keyFailures) problem.Problem {
	return problem.Problem{Code: "key-failing", What: fmt.Sprintf("the output %q is out of date or incomplete", d.name),
		Why: fmt.Sprintf("in the process %s, %s: %s", d.c.opt.Owner, first.key, first.why),
		Do:  "fix the cause of the error, or correct the row"}
}
