package command

import (
	"cmp"
	"errors"
	"os"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/node"
)

// checkVolumes returns an error with exit code 1 if a volume of the data is missing. It needs no complete configuration.
func (s *daemonConfig) checkVolumes() error {
	err := node.Config{DataDir: s.DataDir, WALDir: s.WALDir, Socket: s.Socket, Files: s.Files, RequirePaths: s.RequirePaths}.Preflight()
	if errors.Is(err, disk.ErrNotMounted) {
		return s.startError(err)
	}
	return nil
}

// checkSecretVolumes returns an error with exit code 1 if the secret or a certificate is missing because its volume is.
// Exit code 78 would keep the node down after the mount.
func (s *daemonConfig) checkSecretVolumes() error {
	for _, file := range []string{s.secretFile, s.TLS.CAFile, s.TLS.CertFile, s.TLS.KeyFile, s.TLS.ClientCertFile, s.TLS.ClientKeyFile} {
		if _, err := os.Stat(file); file == "" || err == nil {
			continue
		}
		if volume := cmp.Or(disk.LockedAbove(file), disk.ReadVolumes().Missing(file, "")); volume != "" {
			return failure(codeError, printable(file)+" cannot be read yet", "it belongs on "+printable(volume)+", which is not mounted or is locked",
				"mount or unlock that volume")
		}
		return s.checkVolumes()
	}
	return nil
}

// requiredPaths returns require_paths of the environment, or of the default configuration if its data is in dir. The
// command may be a repair, so a configuration with errors does not stop it.
func (c *call) requiredPaths(dir string) []string {
	s := &daemonConfig{origins: map[string]string{}}
	if text, err := c.readConfig(defaultConfig); err == nil {
		_ = s.readFile(defaultConfig, text)
	}
	given, _ := os.Stat(dir)
	if configured, _ := os.Stat(cmp.Or(s.DataDir, defaultDataDir)); !os.SameFile(given, configured) {
		s.RequirePaths = nil
	}
	_ = s.readEnv(os.Environ())
	return s.RequirePaths
}
