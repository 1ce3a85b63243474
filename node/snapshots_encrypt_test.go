package node_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quorate/quorate/internal/testenv"
	"github.com/quorate/quorate/node"
)

// newBackupKey writes a new public key into file, and returns its private key.
func newBackupKey(t *testing.T, file string) age.Identity {
	t.Helper()
	key, err := age.GenerateHybridIdentity()
	if err == nil {
		err = os.WriteFile(file, []byte(key.Recipient().String()), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// awaitEncryptedBackup waits for a backup that key opens and that has value, and returns its path.
func awaitEncryptedBackup(t *testing.T, n *node.Node, vault string, key age.Identity, value string) (path string) {
	t.Helper()
	eventually(t, "an encrypted backup has "+value, n, func() bool {
		all, _ := filepath.Glob(filepath.Join(vault, "*.db.age"))
		for _, path = range all {
			content, _ := os.ReadFile(path)
			if r, err := age.Decrypt(bytes.NewReader(content), key); err == nil {
				if plain, err := io.ReadAll(r); err == nil && bytes.Contains(plain, []byte(value)) {
					return true
				}
			}
		}
		return false
	})
	return path
}

func TestEncryptedBackups(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	vault, keys := testenv.ShortDir(t), filepath.Join(testenv.ShortDir(t), "keys")
	old := filepath.Join(vault, "0000000000000001-20200101T0000-saved.db")
	if err := errors.Join(os.WriteFile(keys, []byte("age1mistyped"), 0o600), os.WriteFile(old, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	cfg := node.Config{DataDir: testenv.ShortDir(t), EtcdConfig: noFsync, Snapshots: node.Snapshots{Every: time.Millisecond, EncryptTo: keys}}
	if _, err := cfg.Check(); !errors.Is(err, node.ErrConfig) {
		t.Errorf("without CopySnapshot: %v", err)
	}
	cfg.CopySnapshot = node.CopyInto(vault, 2)
	if err := cfg.Preflight(); !errors.Is(err, node.ErrConfig) {
		t.Errorf("Preflight with a mistyped key: %v", err)
	}
	n := start(t, cfg)
	store(t, n, "k", "tulip-42")
	awaitProblemText(t, n, "snapshot-keys-unusable", keys)
	awaitEncryptedBackup(t, n, vault, newBackupKey(t, keys), "tulip-42")
	path := awaitEncryptedBackup(t, n, vault, newBackupKey(t, keys), "tulip-42") // without a write
	_, err := n.Restore(t.Context(), path)
	if p, ok := errors.AsType[*node.Error](err); !ok || p.Code != "snapshot-encrypted" || !errors.Is(err, node.ErrSnapshot) {
		t.Errorf("Restore: %v", err)
	}
	awaitProblemText(t, n, "snapshot-copies-plain", filepath.Base(old))
	os.Remove(old)
	eventually(t, "the problems are gone", n, func() bool {
		return !hasProblem(n, "snapshot-copies-plain") && !hasProblem(n, "snapshot-keys-unusable")
	})
	if plain, _ := filepath.Glob(filepath.Join(vault, "*.db")); len(plain) > 0 {
		t.Errorf("plain copies: %v", plain)
	}
}

// Only n1 has keys. The others copy nothing, even while it is down.
func TestMachineWithoutKeysCopiesNothing(t *testing.T) {
	t.Parallel()
	testenv.Long(t)
	vault, keys := testenv.ShortDir(t), filepath.Join(testenv.ShortDir(t), "keys")
	key := newBackupKey(t, keys)
	var nodes []*node.Node
	for i, cfg := range clusterConfigs(t, 3) {
		cfg.EtcdConfig, cfg.Snapshots.Every, cfg.CopySnapshot = noFsync, time.Millisecond, node.CopyInto(vault, 0)
		if i == 0 {
			cfg.Snapshots.EncryptTo = keys
		}
		nodes = append(nodes, start(t, cfg))
	}
	for _, n := range nodes[1:] {
		awaitProblemText(t, n, "snapshot-keys-differ", "has no keys")
	}
	store(t, nodes[1], "k", "tulip-42")
	awaitEncryptedBackup(t, nodes[1], vault, key, "tulip-42")
	if err := nodes[0].Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[1].SaveSnapshot(testContext(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // twenty polls
	plain, _ := filepath.Glob(filepath.Join(vault, "*.db"))
	for _, path := range plain {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte("tulip-42")) {
			t.Errorf("%s shows the value", path)
		}
	}
}
