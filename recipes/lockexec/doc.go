// Package lockexec runs a command while a lock is held, and ends the command before another process
// can get the lock. `peer lock` is built on it.
//
// # Guarantees
//
// When the lock is in doubt, the command and what it started get TERM, a grace before
// [recipes.Held.Deadline], and KILL by the Deadline. So they end before the lease can end on the
// server. That is so too if this process is paused by SIGSTOP. If it dies, they get KILL at once. For
// this, a second process of this program runs beside the command. It never reaches main, but some init
// functions of the program run in it too.
//
// The signals go to the command's process group and, on Linux, also to processes that left that
// group. If the command ends by itself, the lock is released when all those processes have ended.
// Daemons are the exception: a process with its own session keeps running.
//
// Not promised:
//
//   - the end of processes of other users, if this one has no privileges;
//   - the end of processes that left the group and cannot be found: on other systems than Linux, or
//     without the variable QUORATE_RUN in their environment;
//   - the end of anything while the machine sleeps. It ends as soon as the machine runs again.
//
// A command that must never act late should pass [recipes.Held.Fence], which it finds in PEER_FENCE, to
// the resource that it changes.
package lockexec
