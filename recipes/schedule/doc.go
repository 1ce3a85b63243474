// Package schedule runs a job at set times, each time on one of the processes that call [Run] with the same name.
//
// Each process puts every due time ([Job].Slot) into the queue "schedule/<name>". The due time is the item's ID, so the
// queue deduplicates it and delivers it to one process. There is no leader, so nothing has to fail over if a process
// dies between two due times. `peer queue pause schedule/<name>` pauses a schedule, and `peer queue resume` resumes it.
// A paused schedule keeps only its newest due time and its triggered runs.
//
// # Guarantees
//
// These hold while the cluster has quorum and at least one process runs the schedule:
//
//   - A run starts for each due time, or for a later one in its place. After an outage or a long run, only the newest
//     due time is caught up.
//   - One run finishes before the next one starts.
//   - A run starts once, unless its process dies, stops or loses its lease during the run. Then another process
//     restarts it. With [Options].Once, none does.
//   - One wrong clock moves no job. If several machines run the schedule, a run begins when the clocks of two of them
//     have reached its due time.
//   - A new schedule, and one whose times were changed, has missed nothing.
//
// Not guaranteed:
//
//   - exactly-once effects. A process that was paused in its run may resume after another has restarted the run.
//     Pass [Job.Fence] on to what the job changes, or put [Job.Guard] into its transaction;
//   - the right time if two clocks are wrong. If just two machines run the schedule, the slower clock counts. If one of
//     them dies right before a due time, the run starts when its lease has expired. A single machine relies on its own
//     clock;
//   - a single run for a due time if clocks differ by more than a day;
//   - a single set of times while two builds with different times run. The job then runs at the times of both, up to
//     ten seconds late.
//
// Machines are told apart by the nodes that their processes use. Where a client knows no node, the name of the machine
// counts, which is its owner without the process ID. See [recipes.Options].
//
// # Times
//
// [Every] counts in UTC, and [Cron] parses a cron expression, also for a zone with daylight saving time. A schedule of
// a cron library, such as netresearch/go-cron or robfig/cron/v3, implements [When]. It is called with UTC times,
// whatever the zone of the process. Check how such a library handles daylight saving transitions, which repeat or skip
// an hour.
package schedule
