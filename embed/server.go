package embed

import "go.etcd.io/etcd/server/v3/etcdserver"

// Server returns etcd's own server, for features that this package does not offer. As
// with Config.EtcdConfig, using it can break any guarantee of this package. Stop the
// member with Stop, and revoke leases through Client. A follower drops revocations
// that come directly from its server, because after a change of leader that server may
// also try to revoke live leases.
func (m *Member) Server() *etcdserver.EtcdServer { return m.srv }
