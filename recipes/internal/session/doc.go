// Package session is the kernel of the recipes: claims that stand in lines, under leases.
//
// To get a lock, a leadership or a place in a registry, a process puts a leased key, a [Claim],
// into the [Line] of that name. The line's [Kind] has the rule that says how many claims at the
// front hold. The parts, from the top down:
//
//   - [Claim] is one key: put once, withdrawn for good.
//   - [Line] is this process's copy of all claims for one thing.
//   - [View] keeps such copies up to date, by one watch each.
//   - [Keeper] keeps a [Session] alive: the life of one lease. What a lease proves, and until
//     when, is decided by the pure type life.
//   - [Engine] owns all of these for one client, and closes them.
//
// The invariants are in the DESIGN.md of package recipes.
package session
