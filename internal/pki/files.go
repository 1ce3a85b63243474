package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Files is a member's TLS configuration. It holds paths, because etcd rereads its certificates at each handshake.
type Files struct {
	CAFile                        string
	CertFile, KeyFile             string    // for listening
	ClientCertFile, ClientKeyFile string    // for dialling
	ServerName                    string    // to verify when dialling, whatever the address
	AllowedCNs                    []string  // common names that may speak raft; empty: all that the CA signed
	NotAfter                      time.Time // the earliest expiry
}

// WriteFiles mints a voter's leaves (see [Keys.Mint]) and writes them with the CA certificate into dir. It creates dir
// with mode 0700 if necessary, and atomically replaces each file with mode 0600. A directory or key that others can
// access is rejected ([ErrMode]). Corrupt or missing files are recreated, so losing the directory does no harm.
//
// It may be called again while members use the files: an existing key for the same authority is kept. So a renewal
// replaces only the certificate, and a handshake never finds a certificate and a key that do not match. Under another
// secret or cluster name the keys are new ones; nobody may use the files then. One caller at a time.
func (k *Keys) WriteFiles(dir string, lifetime time.Duration, now time.Time) (Files, error) {
	if err := ensurePrivateDir(dir); err != nil {
		return Files{}, err
	}
	files := Files{
		CAFile:     filepath.Join(dir, "ca.pem"),
		ServerName: k.ServerName(),
		AllowedCNs: []string{string(RoleVoter)},
	}
	var contents []fileContent
	if old, err := readPrivate(files.CAFile); err != nil || !bytes.Equal(old, k.CAPEM()) {
		contents = append(contents, fileContent{files.CAFile, k.CAPEM()})
	}
	for _, u := range []usage{serverUse, clientUse} {
		cert, key := filepath.Join(dir, u.file+".pem"), filepath.Join(dir, u.file+"-key.pem")
		existing, err := k.reusableKey(cert, key)
		if err != nil {
			return Files{}, err
		}
		leaf, err := k.mint(RoleVoter, u, existing, lifetime, now)
		if err != nil {
			return Files{}, err
		}
		if existing == nil {
			b, err := leaf.KeyPEM()
			if err != nil {
				return Files{}, err
			}
			contents = append(contents, fileContent{key, b})
		}
		contents = append(contents, fileContent{cert, leaf.CertPEM})
		files.NotAfter = leaf.NotAfter
		if u.hasServerName {
			files.CertFile, files.KeyFile = cert, key
		} else {
			files.ClientCertFile, files.ClientKeyFile = cert, key
		}
	}
	if err := replaceFiles(contents); err != nil {
		return Files{}, writeError(dir, err)
	}
	return files, nil
}

// reusableKey returns the key in keyFile if the certificate beside it is of this authority and for this key, nil if a
// new one must be made: at the first start, under another secret, and after a crash between the two files.
func (k *Keys) reusableKey(certFile, keyFile string) (*ecdsa.PrivateKey, error) {
	b, err := readPrivate(keyFile)
	if err != nil {
		return nil, ignoreMissing(keyFile, err)
	}
	block, _ := pem.Decode(b)
	if block == nil {
		return nil, nil
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	key, ok := parsed.(*ecdsa.PrivateKey)
	if err != nil || !ok || key.Curve != elliptic.P256() {
		return nil, nil
	}
	b, err = readPublic(certFile)
	if err != nil {
		return nil, ignoreMissing(certFile, err)
	}
	block, _ = pem.Decode(b)
	if block == nil {
		return nil, nil
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil || cert.CheckSignatureFrom(k.ca) != nil || !key.PublicKey.Equal(cert.PublicKey) {
		return nil, nil
	}
	return key, nil
}

// ignoreMissing returns nil only if the error says that the file is missing. Other errors, such as too many open files,
// may be temporary. Replacing the key because of them would break the handshakes of a running member.
func ignoreMissing(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, ErrMode):
		return err
	}
	return fileError("cert-file", "cannot read "+path, "check the owner and the mode of the file, or remove it: it will be recreated", err)
}

// ensurePrivateDir makes dir, or checks that it is a directory closed to others.
func ensurePrivateDir(dir string) error {
	err := os.MkdirAll(filepath.Dir(dir), 0o700)
	if err == nil {
		err = os.Mkdir(dir, 0o700)
	}
	if err != nil && !errors.Is(err, os.ErrExist) {
		return writeError(dir, err)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return writeError(dir, err)
	}
	if !info.IsDir() {
		return writeError(dir, errors.New("it is not a directory"))
	}
	return checkMode(dir, info)
}

func writeError(dir string, err error) error {
	return fileError("cert-write", "cannot write the certificates in "+dir,
		"check that the directory belongs to the user of this process and that its disk has space", err)
}
