// Package lockexec runs a command while a lock is held, and terminates it before another process can acquire the lock.
// `peer lock` is built on it.
//
// # Guarantees
//
// If the lock cannot be confirmed, the command and its descendants get TERM one grace period before
// [recipes.Held.Deadline], and KILL by the deadline. So they exit before the lease can expire on the server, even if
// this process is paused by SIGSTOP. If it dies, they get KILL at once. For this, a second process of this program runs
// as a watchdog. It never reaches main, but some of the program's init functions run in it too.
//
// The signals go to the command's process group and, on Linux, also to processes that left that
// group. If the command exits on its own, the lock is released when all those processes have exited.
// Daemons are the exception: a process with its own session keeps running.
//
// Termination is not guaranteed:
//
//   - for processes of other users, if this one is unprivileged;
//   - for processes that left the group and cannot be found: on systems other than Linux, or without the variable
//     QUORATE_RUN in their environment;
//   - while the machine is suspended. The processes are terminated as soon as it resumes.
//
// A command that must never act late should pass [recipes.Held.Fence], which it finds in PEER_FENCE, to
// the resource that it changes.
package lockexec
