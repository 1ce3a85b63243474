package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/problem"
	"github.com/quorate/quorate/internal/text"
	"github.com/quorate/quorate/internal/version"
	"github.com/quorate/quorate/internal/wait"
	"github.com/quorate/quorate/node/internal/diagnosis"
)

const (
	// fingerprintPrefix is followed by the ID of each node that encrypts its copies, and holds the fingerprint of its
	// keys. It sorts between copiedKey and copierKey, so that one read has all of them.
	fingerprintPrefix = "/quorate/v1/sys/copied-for/"

	unusableFingerprint = "?"
	keysReadTimeout     = 30 * time.Second
)

// predatesEncryption matches the releases that copy plain text whatever the other members have published.
var predatesEncryption = regexp.MustCompile(`^1\.[0-7]\.`)

// Keys are the public keys to which copies are encrypted. They are zero if copies are not encrypted.
type Keys struct {
	Err error // why the file cannot be used

	fingerprint string
	recipients  []age.Recipient
}

// ReadKeys reads a file of age recipients. The name may be empty.
func ReadKeys(file string) Keys {
	if file == "" {
		return Keys{}
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return unusableKeys(file, err)
	}
	if bytes.Contains(bytes.ToUpper(content), []byte("AGE-SECRET-KEY-")) {
		return unusableKeys(file, errors.New("it has a private key, which belongs on no machine of the cluster"))
	}
	//lint:ignore SA1019 age before 1.3, which distributions still ship, can neither make nor use post-quantum keys
	recipients, err := age.ParseRecipients(bytes.NewReader(content))
	if err != nil {
		return unusableKeys(file, err)
	}
	if _, err := age.Encrypt(io.Discard, recipients...); err != nil { // only this refuses a mix of post-quantum and other keys
		return unusableKeys(file, err)
	}
	var lines []string
	for _, r := range recipients {
		lines = append(lines, fmt.Sprint(r))
	}
	slices.Sort(lines)
	checksum := sha256.Sum256([]byte(strings.Join(slices.Compact(lines), "\n")))
	return Keys{fingerprint: fmt.Sprintf("%.8x", checksum), recipients: recipients}
}

// longKey matches a post-quantum key, whose 2,000 characters age quotes in its errors.
var longKey = regexp.MustCompile(`\w{100,}`)

func unusableKeys(file string, err error) Keys {
	why := longKey.ReplaceAllStringFunc(err.Error(), func(key string) string { return text.Shorten(key, 20) })
	return Keys{fingerprint: unusableFingerprint, Err: fmt.Errorf("the keys in %s cannot be used: %s", file, why)}
}

// reloadKeys reads the keys again. New keys make a copy due, even on an idle site.
func (b *Backup) reloadKeys(ctx context.Context, c *copier, mutex chan struct{}) {
	if b.EncryptTo == "" {
		return
	}
	limited, cancel := context.WithTimeoutCause(ctx, keysReadTimeout, errors.New("its file system does not respond"))
	defer cancel()
	keys, err := wait.RunDetached(limited, mutex, func() (Keys, error) { return ReadKeys(b.EncryptTo), nil })
	if ctx.Err() != nil {
		keys = c.keys
	} else if err != nil {
		keys = unusableKeys(b.EncryptTo, err)
	}
	if keys.fingerprint != c.keys.fingerprint {
		c.lastCopied, c.lastTried = "", ""
		b.discardEncrypted()
	}
	c.keys = keys
}

// publishFingerprint tells the other members which keys this node has.
func (b *Backup) publishFingerprint(ctx context.Context, id string, keys Keys) (err error) {
	op := clientv3.OpPut(fingerprintPrefix+id, keys.fingerprint)
	if keys.fingerprint == "" {
		op = clientv3.OpDelete(fingerprintPrefix + id)
	}
	_, err = b.Etcd().Do(ctx, op)
	return err
}

// compareKeys compares this node's keys with the fingerprints that the members have published, by node ID. forbidden
// reports that this node has no keys while another member has some.
func compareKeys(own Keys, self string, published map[string]string, members []diagnosis.Member) (differ *problem.Problem, forbidden bool) {
	for _, m := range members {
		theirs, cannotEncrypt := published[m.ID], m.Quorate != version.Quorate && predatesEncryption.MatchString(m.Quorate)
		if cannotEncrypt { // a downgrade leaves the fingerprint behind
			theirs = ""
		}
		switch {
		case m.ID == self, m.Role == "", theirs == own.fingerprint:
		case own.fingerprint == "":
			return &problem.Problem{Code: "snapshot-keys-differ", What: "this node copies no snapshots",
				Why: m.Name + " encrypts its copies, and this node has no keys", Do: "set snapshots.encrypt_to on all machines, or on none"}, true
		case cannotEncrypt:
			differ = &problem.Problem{Code: "snapshot-keys-differ", What: "another machine may copy snapshots without encryption",
				Why: m.Name + " runs " + m.Quorate + ", which cannot encrypt them", Do: "upgrade that machine, and set snapshots.encrypt_to on it"}
		case theirs == "": // it reports that itself, if it is configured to copy
		case own.Err == nil && theirs != unusableFingerprint:
			differ = &problem.Problem{Code: "snapshot-keys-differ", What: "which keys open a backup depends on the machine that copies it",
				Why: m.Name + " has other keys than this node", Do: "give all machines the same file for snapshots.encrypt_to"}
		}
	}
	return differ, false
}
