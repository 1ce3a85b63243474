// Package session is the core of the recipes: leased claims in wait queues.
//
// To get a lock, a leadership or an entry in a registry, a process puts a leased key, a [Claim], into the [WaitQueue]
// of that name. Its [Kind] has the rule that says how many claims at the front hold. The parts, from the top down:
//
//   - [Claim] is one key: put once, withdrawn permanently.
//   - [WaitQueue] is the local cache of all claims for one thing.
//   - [View] keeps such caches up to date, by one watch each.
//   - [Keeper] renews a [Session], which is one lease. The pure type leaseState computes until when the lease is
//     valid.
//   - [Engine] owns all of these for one client, and closes them.
//
// The invariants are in the DESIGN.md of package recipes.
package session
