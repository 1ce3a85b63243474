// Package pki derives a cluster's gossip key and certificate authority from its secret, and issues the members' TLS
// certificates. It also validates certificates from a user's own CA.
//
// The same secret and cluster name give the same keys and CA certificate on every machine and in every build, so
// machines trust each other without prior contact. Leaf keys are random and never leave their machine.
//
// Nothing here reads a clock: the time is handed in. Nothing here logs. Every error is a
// [github.com/quorate/quorate/internal/problem.Error] that says what is wrong, why, and what to do.
//
// Not promised: that secrets leave no trace in memory, swap or a core dump, and
// forward secrecy of the derived keys: anybody with the secret can make every key.
package pki
