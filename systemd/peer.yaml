# /etc/peer/peer.yaml: the configuration of peer run, the same file on all machines.
# README.md tells the rest. Behind # stand keys that need not be set, each with
# an example. Flags and the environment (PEER_ and the key in upper case) come
# before what stands here; peer config show --origin says what came from where,
# and peer config check what is wrong.

# This node's name, by which it also finds itself in join; if not set, the host name.
#name: gw-a

# The cluster's name, the same on all its nodes.
cluster: acme

# The host names or addresses of the machines that form the cluster, the same list on all of them; dns:NAME or exec:COMMAND finds machines without names, but then a single cluster is guaranteed only with fewer than twice as many machines as voters.
join: [n1.acme.lan, n2.acme.lan, n3.acme.lan]

# How many nodes vote; if not set, all machines of join.
#voters: 3

# A node that ran alone before keeps its data, and the others join it; the same on all nodes.
#start_alone: true

# Leave the cluster before the node stops, and join again at the next start; for pods without volumes.
#leave_on_close: true

# Never vote and never keep data: for jobs and tools; it opens no port, and needs no data_dir.
#client: true

# The secret, made by peer secret new; if not set, systemd's credential, else /etc/peer/cluster.secret.
#secret_file: /etc/peer/cluster.secret

# A second secret that is accepted too, while the secret changes.
#also_trust: /etc/peer/also.secret

# The directory for this node's data.
#data_dir: /var/lib/peer

# A directory for etcd's write-ahead log alone, on a faster disk; fixed with the first start.
#wal_dir: /srv/fast/peer

# Listen on this address alone.
#listen: 10.0.0.1

# The address at which the others reach this node, if it cannot be found out.
#advertise: 10.0.0.1

# Gossip is on this port (TCP and UDP), cluster RPC and raft on the next two (TCP).
#base_port: 4780

#ports:
#  gossip: 4780                         # the port of gossip, instead of base_port; 0 is a free one, chosen once
#  rpc: 4781                            # likewise, the port of the cluster RPC
#  raft: 4782                           # likewise, the port of raft

# The control socket, in a directory of its own.
#socket: /run/peer/peer.sock

# A group whose members may use the socket.
#socket_group: peer

# Answer DNS questions for NAME.service.peer and NAME.leader.peer there, by UDP and TCP; if not set, none.
#dns: 127.0.0.1:8600

# Other applications that use the cluster through this node, each with keys of its own; an application may have port, listen, group, quota and files.
#apps: {patroni: {port: 2379, group: postgres}}

# How long locks outlive a dead process, at least 2s and 1.5 timing.election.
#ttl: 10s

#timing:
#  tick: 100ms                          # raft's heartbeat, the same on all nodes
#  election: 1s                         # the silence after which an election is called, the same on all nodes

#snapshots:
#  every: 1h                            # take a snapshot of the data this often, if something was written; -1s never

#files:
#  dir: /var/lib/peer-files             # the directory for peer files, which other users may read; if not set, files in data_dir
#  space: 20GiB                         # how much all versions of files may take, or none to take no files; 1 GiB of the disk always stays free
#  rate: 40MiB                          # the most file data that a member writes per second while clients write to the store, or none for no limit

# The lifetime of derived certificates, if you must limit it.
#cert_lifetime: 2160h

#tls:
#  ca_file: /etc/peer/ca.pem            # certificates of your own in place of derived ones: the CA
#  cert_file: /etc/peer/peer.pem        # likewise, this member's certificate
#  key_file: /etc/peer/peer.key         # likewise, its key, in a file of mode 0600
#  client_cert_file: /etc/peer/client.pem # likewise, its client certificate; if not set, cert_file
#  client_key_file: /etc/peer/client.key # likewise, the key of the client certificate
#  server_name: peer.acme.example       # the DNS name in every member's certificate
#  allowed_cns: [peer]                  # the common names that members' certificates may have
