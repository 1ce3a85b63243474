// Package nodetest is for the tests of programs that are built on a node.
//
// [New] is a running node: a real etcd member with its sockets, in
// milliseconds, closed when the test ends.
//
// [Cluster] is several nodes that have formed one cluster over loopback, in
// seconds. Gossip, mutual TLS and raft are real, and [Machines] can be stopped,
// killed, and cut off from each other. Use it for elections, partitions and
// restarts of real nodes.
//
// [Virtual] runs a test many times, each time with another seed, on a fresh and
// real etcd server in virtual time: inside a testing/synctest bubble, where a sleep
// of ten minutes takes no time. Use it to test timeouts, lost answers and crashes,
// in thousands of different orders. Its terms are:
//
//   - [VirtualNode]: the server, and the first process on it. It is a
//     recipes.Source, so the code under test can use it as a node.
//   - [Process]: another process on the same server, with its own etcd client,
//     session and faults. It can crash, pause, and lose the raft leader.
//   - [Fault]: something that goes wrong between a process and the server.
//     [Faults] says how often; the seed decides when.
//   - seed: the number from which all random decisions of one run follow. A failed
//     run prints the command that repeats it.
//
// # What virtual time shows, and what it cannot
//
// The server is etcd's own, with its leases, revisions, watches and
// compactions; the clients are the ones that a node hands out. Time is exact:
// nothing happens late because a machine was busy. So TTLs, deadlines,
// take-overs and races around them can be tested to the millisecond, thousands
// of times.
//
// There is no network, no slow disk, no second member and no busy CPU. Faults are injected
// between the client and the server. The one member answers at once and never loses data. A
// seed repeats the decisions about faults, call by call, but not the schedule of goroutines
// that can run at the same instant. So a failure that depends on both may take a few
// repetitions (go test -count). A paused [Process] sends and receives nothing, but unlike
// under SIGSTOP its goroutines and timers keep running. To test the behavior of processes,
// machines and disks, use real ones.
//
// Importing this package makes the segments of etcd's log small in this process.
// Servers in virtual time keep their files in /dev/shm, if it exists and TMPDIR is
// not set.
package nodetest
