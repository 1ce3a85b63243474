package formation

import (
	"path/filepath"

	"github.com/quorate/quorate/cluster-test/rig"
	"github.com/quorate/quorate/node"
)

// An insideNode is what a child of the bench needs to know to have a node of a
// trio inside, with the same files as its process would have.
type insideNode struct {
	Name, Secret, Dir string
	Join              []string
	Base              int
}

func (t *trio) inside(i int) insideNode {
	b := t.nodes[i]
	return insideNode{Name: b.Name, Secret: b.Config["secret_file"], Dir: b.Dir, Join: rig.Join(t.addrs), Base: int(t.addrs[i].Port())}
}

func (n insideNode) config() node.Config {
	return node.Config{
		Name: n.Name, Cluster: clusterName, Join: n.Join, Secret: node.SecretFile(n.Secret), BasePort: n.Base,
		DataDir: filepath.Join(n.Dir, "data"), Socket: filepath.Join(n.Dir, "peer.sock"),
	}
}
