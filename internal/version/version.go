// Package version has the version of Quorate. It is in the source, since the build information of a
// program names that program's version, and none at all for a library that is replaced or vendored by hand.
package version

// Quorate is the version of this source. packaging/release refuses a tag that differs from it.
const Quorate = "1.7.0"

// OldestPeer is the oldest release with which this one is tested in one cluster.
const OldestPeer = "1.6.0"
