// Package rules decides how a node gets into a cluster, and who is a member.
//
// [Decide], [Apply] and [Govern] are pure functions of a node's [State] and of what other nodes
// report about themselves. The package touches no disk and no network, so the tests can try every
// order of events. Package bootstrap carries the decisions out; DESIGN.md here says why they are
// safe.
//
// The package is importable, with no promise of compatibility.
package rules
