// Package schedule runs a job at set times, each time on one of the processes that call [Run] with the same name.
//
// Each process puts every due time ([Job].Slot) into the queue "schedule/<name>". The due time is the item's ID, so the
// queue has it once, and gives it to one process. Nobody leads. So nothing has to fail over if a process dies between
// two due times. `peer queue pause schedule/<name>` stops a schedule, and resume goes on with it. A paused
// schedule keeps only its newest due time and its triggered runs.
//
// # Guarantees
//
// These hold while a majority of the members and one process that runs the schedule live:
//
//   - A run begins for each due time, or for a later one in its place. After an outage or a long run, only the newest
//     due time is made up for.
//   - One run is over before the next one begins.
//   - A run is begun once, unless a process dies, stops or loses its lease in the run. Then another process begins it
//     again. With [Options].Once, none does.
//   - One wrong clock moves no job. If several machines run the schedule, a run begins when the clocks of two of them
//     have reached its due time.
//   - A new schedule, and one whose times were changed, has missed nothing.
//
// Not promised:
//
//   - one effect for each due time. A process that was paused in its run may go on after another has begun it again.
//     Pass [Job.Fence] on to what the job changes, or put [Job.Guard] into its transaction;
//   - the right time if two clocks are wrong. If just two machines run the schedule, the slower clock counts. If one of
//     them dies right before a due time, the run begins when the lease of the dead one has ended. A machine that is
//     alone goes by its own clock;
//   - a single run for a due time if clocks differ by more than a day;
//   - a single set of times while two builds with different times run. The job then runs at the times of both, up to
//     ten seconds late.
//
// Machines are told apart by the nodes that their processes use. Where a client knows no node, the name of the machine
// counts, which is its owner without the process ID. See [recipes.Options].
//
// # Times
//
// [Every] counts in UTC, and [Cron] reads a line of cron, also in a zone with summer time. A schedule of a cron
// library, such as netresearch/go-cron or robfig/cron/v3, is a [When] without any change. It is called with UTC times,
// whatever the zone of the process. Check what such a library does in the nights when clocks change: an hour comes
// twice in one of them, and is left out in another.
package schedule
