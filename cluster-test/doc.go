// Package clustertest is a module of its own: it checks Quorate from outside, with dependencies
// that would burden a user's module (README.md says how to run it).
//
//   - mutants: every safety guarantee has a named change that must turn a named
//     test red (mutants.txt of its package); the runner applies each change and runs that test.
//   - cmd/ctrun: real processes with real faults (rig), what they did (history),
//     whether it was right (judge), and a page that shows it (report).
//   - bench: the figures the README quotes, side by side with etcd.
//   - the tests in this directory: the same faults on stock etcd's client, and
//     stock etcdctl on our socket.
package clustertest
