package command

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"

	agefile "filippo.io/age"
	"filippo.io/age/armor"

	"github.com/quorate/quorate/embed/memberdir"
)

const (
	envBackupKey    = "PEER_BACKUP_KEY_FILE"
	encodingAge     = "age"
	maxEncodings    = 3 // compressed, encrypted, and compressed again by a copy command
	boltMagic       = 0xED0CDAED
	boltMagicOffset = 16
)

// A decoder reads a snapshot through its layers of compression and encryption.
type decoder struct {
	*bufio.Reader
	layers    int
	encrypted bool
	closers   []func()
}

// A keySource returns the private keys. It reads them once, since their file may be a pipe.
type keySource func() ([]agefile.Identity, error)

// A keyError means that a backup cannot be decrypted with the keys at hand.
type keyError struct{ error }

// decode removes the layers of source. If keys is nil, it stops at the encryption. The caller closes the decoder even
// after an error.
func decode(ctx context.Context, source io.Reader, keys keySource) (*decoder, error) {
	d := &decoder{Reader: bufio.NewReader(source)}
	for ; d.layers < maxEncodings; d.layers++ {
		var inner io.Reader
		var err error
		switch encoding := detectEncoding(d.Reader); encoding {
		case "":
			return d, nil
		case encodingAge:
			if d.encrypted = true; keys == nil {
				return d, nil
			}
			inner, err = decrypt(d.Reader, keys)
		case "armor": // as "age -a" writes it
			inner = armor.NewReader(d.Reader)
		case "gzip":
			inner, err = gzip.NewReader(d.Reader)
		case "bzip2":
			inner = bzip2.NewReader(d.Reader)
		default:
			inner, err = d.startProgram(ctx, encoding)
		}
		if err != nil {
			return d, err
		}
		d.Reader = bufio.NewReader(inner)
	}
	return d, nil
}

func (d *decoder) close() {
	for _, f := range d.closers {
		f()
	}
}

// checkHead refuses data that is neither a database nor encrypted, before all of it is read.
func (d *decoder) checkHead() error {
	head, err := d.Peek(boltMagicOffset + 4)
	switch {
	case err != nil && err != io.EOF:
		return err
	case len(head) == 0:
		return errors.New("it is empty")
	case bytes.HasPrefix(head, []byte(memberdir.AgeMagic)):
	case err != nil || binary.NativeEndian.Uint32(head[boltMagicOffset:]) != boltMagic:
		return errors.New("it is not an etcd snapshot; if it is an archive, extract the snapshot first")
	}
	return nil
}

// detectEncoding returns the name of the program that compressed or encrypted r, or "". It discards the skippable
// frames with which a zstd or lz4 file may begin, as those of pzstd do.
func detectEncoding(r *bufio.Reader) string {
	const skippableMagic = 0x184D2A50 // with any last digit
	const size = len(memberdir.AgeMagic)
	head, _ := r.Peek(size)
	for len(head) >= 8 && binary.LittleEndian.Uint32(head)&^0xF == skippableMagic {
		io.CopyN(io.Discard, r, 8+int64(binary.LittleEndian.Uint32(head[4:]))) // after an error the next Peek fails too
		head, _ = r.Peek(size)
	}
	for encoding, magic := range map[string]string{
		"gzip": "\x1f\x8b", "bzip2": "BZh", "zstd": "\x28\xb5\x2f\xfd", "xz": "\xfd7zX", "lz4": "\x04\x22\x4d\x18",
		encodingAge: memberdir.AgeMagic, "armor": armor.Header[:size],
	} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return encoding
		}
	}
	return ""
}

// readBackupKeys reads the private keys in the file that envBackupKey names.
func (c *call) readBackupKeys() ([]agefile.Identity, error) {
	file := trimInput(os.Getenv(envBackupKey))
	if file == "" {
		return nil, errors.New("it is encrypted, and " + envBackupKey + " is not set")
	}
	f, err := c.openInput(expandPathArg(file))
	if err != nil {
		return nil, fmt.Errorf("the file in %s cannot be read: %w", envBackupKey, causeOf(err)) // the variable may hold the key itself
	}
	defer f.Close()
	keys, err := agefile.ParseIdentities(f)
	if err != nil {
		return nil, fmt.Errorf("the file in %s has no plain private key of age: %w", envBackupKey, err)
	}
	return keys, nil
}

func decrypt(r io.Reader, keys keySource) (io.Reader, error) {
	identities, err := keys()
	if err != nil {
		return nil, keyError{err}
	}
	plain, err := agefile.Decrypt(r, identities...)
	if _, ok := errors.AsType[*agefile.NoIdentityMatchError](err); ok {
		return nil, keyError{errors.New("it was not encrypted to the key in " + envBackupKey)}
	}
	return plain, err
}

// startProgram decompresses a format that the standard library lacks.
func (d *decoder) startProgram(ctx context.Context, program string) (io.Reader, error) {
	ctx, cancel := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, program, "-dc")
	if program == "zstd" {
		// By default it refuses the large windows of --long. A 32-bit zstd refuses a limit above 1 GiB.
		cmd.Args = append(cmd.Args, fmt.Sprintf("--memory=%dMB", 1024*strconv.IntSize/32))
	}
	var stderr limitedBuffer
	out, w := io.Pipe()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = newInterruptibleReader(ctx, d.Reader), w, &stderr
	if err := cmd.Start(); err != nil {
		cancel()
		return nil, fmt.Errorf("the file is %s-compressed, so %[1]s must be installed: %w", program, err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := cmd.Wait()
		if err != nil && len(stderr.data) > 0 {
			err = fmt.Errorf("%s: %s", program, bytes.TrimSpace(stderr.data))
		}
		w.CloseWithError(cmp.Or(err, io.EOF))
	}()
	d.closers = append(d.closers, func() { cancel(); out.Close(); <-done })
	return out, nil
}
