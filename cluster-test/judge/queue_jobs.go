package judge

import (
	"slices"

	"github.com/quorate/quorate/cluster-test/history"
)

// The operation kinds of jobs that are awaited and cancelled. Item names the job.
const (
	JobSubmit = "job submit" // Items has the job that it depends on, directly or not; Live says that it races with that job's cancel
	JobStart  = "job start"  // Fence is that of the delivery
	JobSettle = "job settle" // Name is "done" or "dead"; Fence is that of the delivery, and is the job's result
	JobWait   = "job wait"   // Name is the final state, and Fence the result
	JobCancel = "job cancel" // Fence is a revision read afterwards, or 0; Live says that OnAck had run by then

	// TooLate is the Name of a JobCancel that found the job finished, and of a JobSubmit whose dependency was cancelled.
	TooLate = "too late"
)

const (
	ruleCancelIsFinal    = "a cancelled job is neither delivered again nor acknowledged"
	ruleCancelDependents = "the jobs that depend on a cancelled job never start"
	ruleOutcomeIsTrue    = "Wait and Cancel report only what happened"
)

// A jobHistory has the operations on one job.
type jobHistory []history.Op

// mayHave reports whether an operation of that kind, called before by returned, matches and may have taken effect.
func (j jobHistory) mayHave(kind string, by history.Op, match func(history.Op) bool) bool {
	return slices.ContainsFunc(j, func(o history.Op) bool {
		return o.Kind == kind && o.Result != history.No && o.Call <= by.End() && (match == nil || match(o))
	})
}

func (j jobHistory) succeeded(kind string) (history.Op, bool) {
	for _, o := range j {
		if o.Kind == kind && o.Result == history.OK {
			return o, true
		}
	}
	return history.Op{}, false
}

// checkJobs checks the contract of Wait and Cancel, for the jobs that were enqueued in this epoch.
func (v *Verdict) checkJobs(h []history.Op) {
	jobs := map[string]jobHistory{}
	for _, o := range h {
		switch o.Kind {
		case JobSubmit, JobStart, JobSettle, JobWait, JobCancel:
			jobs[o.Item] = append(jobs[o.Item], o)
		}
	}
	for _, submit := range h {
		if submit.Kind == JobSubmit && submit.Name == TooLate {
			v.Counts["dependent jobs refused"]++
			parent := jobs[submit.Items[0]]
			if _, inEra := parent.succeeded(JobSubmit); inEra && !parent.mayHave(JobCancel, submit, nil) {
				v.addViolation(ruleOutcomeIsTrue, "%v", submit)
			}
		}
		if submit.Kind != JobSubmit || submit.Result != history.OK {
			continue
		}
		job := jobs[submit.Item]
		v.checkCancelled(job)
		v.checkOutcomes(job)
		for _, parent := range submit.Items {
			cancel, cancelled := jobs[parent].succeeded(JobCancel)
			start, started := job.succeeded(JobStart)
			if cancelled && started {
				v.addViolation(ruleCancelDependents, "%v, despite %v", start, cancel)
			}
		}
	}
}

func (v *Verdict) checkCancelled(job jobHistory) {
	cancel, cancelled := job.succeeded(JobCancel)
	if !cancelled {
		return
	}
	v.Counts["jobs cancelled"]++
	for _, o := range job {
		redelivered := o.Kind == JobStart && cancel.Fence != 0 && o.Fence > cancel.Fence
		settled := o.Kind == JobSettle || (o.Kind == JobWait && o.Name == "done") || (o.Kind == JobCancel && o.Live)
		if o.Result == history.OK && (redelivered || settled) {
			v.addViolation(ruleCancelIsFinal, "%v, despite %v", o, cancel)
			return
		}
	}
}

func (v *Verdict) checkOutcomes(job jobHistory) {
	for _, o := range job {
		var explained bool
		switch {
		case o.Kind == JobCancel && o.Name == TooLate:
			explained = job.mayHave(JobSettle, o, nil)
		case o.Kind != JobWait || o.Result != history.OK:
			continue
		case o.Name == "cancelled":
			_, settled := job.succeeded(JobSettle)
			explained = job.mayHave(JobCancel, o, nil) && !settled
		case o.Name == "not_found":
			explained = job.mayHave(JobCancel, o, nil) || job.mayHave(JobSettle, o, nil)
		default:
			explained = job.mayHave(JobSettle, o, func(s history.Op) bool { return s.Name == o.Name && (o.Name == "dead" || s.Fence == o.Fence) })
		}
		v.Counts[o.Kind+" "+o.Name]++
		if !explained {
			v.addViolation(ruleOutcomeIsTrue, "%v", o)
		}
	}
}
