package embed

import "go.etcd.io/etcd/server/v3/etcdserver"

// Server returns etcd's own server, for what this package does not offer. Like
// Config.EtcdConfig it can break every promise. Stop the member by Stop, and revoke
// leases by Client: a follower drops the revocations of its own server, because after
// a change of leader that server may also revoke live leases.
func (m *Member) Server() *etcdserver.EtcdServer { return m.srv }
