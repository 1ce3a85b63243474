// Package node is the public API of Quorate: one [Node] is this process's part of
// a coordination cluster.
//
// The main types: a [Node] runs an etcd member in the process, or uses the members of other
// nodes, and offers locks, keys and watches through direct calls. Its [Status] gives its state,
// with a [Problem] for each thing that an operator may have to fix; its [Event]s say what happened.
// Other processes of the same machine reach it through its sockets, by [Dial] and [Remote].
//
// # Where to begin
//
// [Start] returns a node, and [Node.Close] stops it. In between:
//
//   - Let one process at a time do something: [Node.Mutex], [Node.RWMutex], [Node.Semaphore].
//   - Choose a leader: [Node.Election].
//   - Give each piece of work to one process: [recipes.NewQueue].
//   - Send each message to all subscribers: [recipes.NewTopic].
//   - Offer a service, and find its instances: [Node.Register], [Node.Service].
//   - Share configuration: [github.com/quorate/quorate/recipes/setting].
//   - Run a job at set times, on one machine: [github.com/quorate/quorate/recipes/schedule].
//   - Keep an IP address on one machine: [github.com/quorate/quorate/vip].
//   - Give all machines a directory: [Node.Files].
//   - Read, write and watch keys: [Node.Etcd], [Node.Keys]. For a library: [Node.NewEtcdClient].
//   - Add a machine by a code: [Node.Invite], [Node.Accept].
//   - Back up and restore: [Node.Snapshot], [Node.Restore].
//   - See what is wrong: [Node.Status], the page of [Node.Handler], [Node.Report].
//   - Test a program: [github.com/quorate/quorate/node/nodetest].
//
// The smallest program:
//
//	n, err := node.Start(ctx, node.Config{})
//	if err != nil {
//		return err
//	}
//	defer n.Close()
//	h, err := n.Mutex("migrate").Lock(ctx)
//	if err != nil {
//		return err
//	}
//	defer h.Release(ctx)
//
// Whole programs are in the directory examples of the module: begin with examples/service, which
// runs on several machines.
//
// # Clusters
//
// With Config.Join, several nodes run together, each on its own machine. They find each other by
// gossip, agree once on which nodes form the cluster, and form it. All nodes need the same Cluster,
// Join and Secret, and no other service has to be deployed:
//
//	n, err := node.Start(ctx, node.Config{
//		Cluster: "acme", DataDir: "/var/lib/acme",
//		Join:   []string{"n1.acme.lan", "n2.acme.lan", "n3.acme.lan"},
//		Secret: node.SecretFile("/etc/acme/cluster.secret"),
//	})
//
// Only one cluster forms for a given secret, name and join list, even with partitions and crashes.
// The nodes that form it must all run at the same time, once. From then on a majority of the voters
// can read and write, and a node with data starts from its disk without contacting other nodes. A node
// that comes later, or whose disk was emptied, finds the cluster and asks to be admitted.
//
// Any number of machines may have that configuration. Config.Voters sets how many of them vote: three in this example.
// One more is a learner. The rest are proxy nodes, which run no etcd member and forward their requests to those four.
// The API is the same on every node.
//
// Package nodetest has clusters for tests, whose nodes can be killed and cut off.
//
// To try it with three processes on one machine, give each a DataDir and a BasePort
// of its own. A node takes three ports in a row, so the base ports must be at least
// three apart:
//
//	n, err := node.Start(ctx, node.Config{
//		Cluster: "acme", DataDir: "node1", BasePort: 7001, // then node2 and 7011, node3 and 7021
//		Join:   []string{"127.0.0.1:7001", "127.0.0.1:7011", "127.0.0.1:7021"},
//		Secret: node.SecretFile("cluster.secret"), // made by (umask 077; peer secret new > cluster.secret)
//	})
//
// # Lifecycle
//
// [Start] does not wait for other machines, so an error from it is something that an operator must fix on
// this machine. The running node reports whether it reaches the other nodes: [Node.Status] never
// blocks, [Node.Events] streams, and [Node.Ready] waits until one linearizable read has succeeded.
// Recipes can be used at once. They wait under their own ctx, and their errors say which nodes are
// missing. If only one machine is switched on, its programs still run, and can read its copy of the
// data with clientv3.WithSerializable. A script that replaces or updates one machine after another may
// continue once [Node.Settled] has returned nil.
//
// [Node.Close] releases the node's locks and other holds, and stops the node. Its data and its
// membership stay. [Node.Done] and [Node.Err] report that a node has stopped because of a failure.
// Several nodes may live in one process.
//
// # Embedding
//
// The node installs no signal handler, never calls os.Exit, and logs only to
// Config.Logger. The member shares the fate of the process: a panic on one of
// etcd's goroutines cannot be caught and ends the process, so run the process
// under a supervisor. A fatal error that etcd reports (a failed write of its
// WAL, say) stops the node but not the process: [Node.Done] closes, [Node.Err]
// has the cause, and the data directory can only be opened again by a new
// process.
//
// # Side effects of linking
//
// Importing this package links etcd's server, which registers names for the
// whole process; Quorate registers no such names itself. These effects may
// surprise you:
//
//   - /debug/pprof/ and /debug/vars are on the default HTTP mux, where everybody
//     who reaches the port can read them. A program that serves its own pages by
//     http.ListenAndServe(addr, nil) should give the server a mux of its own.
//   - Protobuf files called auth.proto, kv.proto, lease.proto, raft.proto,
//     rpc.proto, version.proto and a few more are taken: a program that has one
//     of that name without a directory panics before main.
//   - etcd's metrics are in the default Prometheus registry; [Gatherer] is that
//     part of it. [Node.Collector] has the node's own, for the registry you choose.
//
// docs/linking.md has the whole list, with a workaround for each item.
package node
