//go:build full

package files_test

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/node"
	"github.com/quorate/quorate/node/internal/files"
	"github.com/quorate/quorate/node/nodetest"
)

func init() {
	files.NewEtcd = func(t *testing.T) *clientv3.Client {
		return nodetest.New(t, node.Config{Files: node.FilesConfig{Space: -1}}).Etcd()
	}
}
