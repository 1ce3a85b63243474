package zookeeper

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/quorate/quorate/zookeeper/internal/wire"
)

const (
	dialTimeout       = 5 * time.Second
	maxSourceResponse = 256 << 20 // a list of children has no limit in ZooKeeper
	defaultPort       = "2181"
)

// A source is a session at the ZooKeeper that is imported.
type source struct {
	address    string
	sock       net.Conn
	reader     *bufio.Reader
	stopCancel func() bool
	zxid       int64 // of the last response
}

// dialSource opens a session at the first server of a list that gives one.
func dialSource(ctx context.Context, servers string, digests []string) (*source, error) {
	addresses, err := parseServers(servers)
	if err != nil {
		return nil, err
	}
	for _, login := range digests {
		if !strings.Contains(login, ":") {
			return nil, refuse(ErrSource, "a digest has no colon", "it is a user's name and password", "write --digest USER:PASSWORD")
		}
	}
	var failures []string
	for _, address := range addresses {
		z, err := openSource(ctx, address, digests)
		if err == nil {
			return z, nil
		}
		failures = append(failures, err.Error())
	}
	return nil, refuse(ErrSource, "cannot open a ZooKeeper session at "+servers, strings.Join(failures, "; "),
		"name the clientPort of a running ZooKeeper that has quorum; the import supports neither TLS nor SASL")
}

// parseServers reads a list of servers as ZooKeeper's clients take it.
func parseServers(servers string) (addresses []string, err error) {
	if strings.Contains(servers, "://") {
		return nil, refuse(ErrSource, fmt.Sprintf("%q is a URL", servers), "a ZooKeeper is named by host and port", "write it like 10.0.0.9:2181")
	}
	list, chroot, _ := strings.Cut(servers, "/")
	if strings.TrimSpace(chroot) != "" {
		return nil, refuse(ErrSource, fmt.Sprintf("%q ends in a path", servers), "the import copies the whole tree",
			"write only "+list+"; clients keep the path in their own settings")
	}
	for _, server := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' }) {
		if _, _, err := net.SplitHostPort(server); err != nil {
			server = net.JoinHostPort(strings.Trim(server, "[]"), defaultPort)
		}
		addresses = append(addresses, server)
	}
	if len(addresses) == 0 {
		return nil, refuse(ErrSource, "the ZooKeeper's address is empty", "an unset variable may be the cause", "write it like 10.0.0.9:2181")
	}
	return addresses, nil
}

func openSource(ctx context.Context, address string, digests []string) (*source, error) {
	sock, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	z := &source{address: address, sock: sock, reader: bufio.NewReaderSize(sock, 64<<10), stopCancel: context.AfterFunc(ctx, func() { sock.Close() })}
	if err := z.handshake(digests); err != nil {
		z.stopCancel()
		sock.Close()
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	return z, nil
}

func (s *source) handshake(digests []string) error {
	s.sock.SetDeadline(time.Now().Add(handshakeTimeout))
	hello := wire.Handshake{Timeout: int32(defaultMaxSession.Milliseconds()), Password: make([]byte, passwordBytes), HasReadOnly: true}
	if _, err := s.sock.Write(wire.Writer{}.ConnectRequest(hello)); err != nil {
		return err
	}
	packet, err := wire.ReadPacket(s.reader, maxHandshakeBytes)
	if errors.Is(err, wire.ErrTooLong) || (err == nil && wire.NewReader(packet).ConnectResponse().Timeout <= 0) {
		return errors.New("the response is not that of a ZooKeeper")
	} else if err != nil {
		return fmt.Errorf("it does not respond: %w", err)
	}
	for _, login := range digests {
		if err := s.call(wire.Auth, wire.Writer{}.Int32(0).Text("digest").Text(login)); err != nil {
			return err
		}
	}
	return nil
}

// close ends the session. If that fails, the session expires.
func (s *source) close() {
	_ = s.call(wire.Close, nil)
	s.stopCancel()
	s.sock.Close()
}

func (s *source) readResponse() (*wire.Reader, wire.Code, error) {
	s.sock.SetDeadline(time.Now().Add(defaultMaxSession))
	packet, err := wire.ReadPacket(s.reader, maxSourceResponse)
	if err != nil {
		return nil, 0, s.wrapError(err)
	}
	r := wire.NewReader(packet)
	r.Int32()
	s.zxid = r.Int64()
	return r, wire.Code(r.Int32()), nil
}

func (s *source) wrapError(err error) error {
	return refuse(ErrSource, "the ZooKeeper at "+s.address+" has failed during the import", err.Error(),
		"check the ZooKeeper's log, and import again")
}

func (s *source) call(op wire.Op, body []byte) error {
	if _, err := s.sock.Write(wire.Writer{}.Request(1, op, body)); err != nil {
		return s.wrapError(err)
	}
	_, code, err := s.readResponse()
	if err == nil && code != wire.OK {
		return s.wrapError(fmt.Errorf("it responds with error %d", code))
	}
	return err
}

// sync lets the server catch up with its leader, and returns its last zxid.
func (s *source) sync() (zxid int64, err error) {
	err = s.call(wire.Sync, wire.Writer{}.Text("/"))
	return s.zxid, err
}

// A sourceZnode is a znode as read from the source.
type sourceZnode struct {
	data     []byte
	stat     wire.Stat
	grants   []wire.Grant
	children []string
}

// read calls each for these znodes, in their order. It sends all requests at once, since a round trip for each would
// take minutes.
func (s *source) read(paths []string, each func(path string, n sourceZnode) error) (err error) {
	var requests wire.Writer
	for _, path := range paths {
		named := wire.Writer{}.Text(path)
		unwatched := wire.Writer{}.Text(path).Bool(false)
		requests = requests.Request(1, wire.GetData, unwatched).Request(2, wire.GetACL, named).Request(3, wire.GetChildren, unwatched)
	}
	sent := make(chan struct{})
	go func() { // the server may stop reading until we read
		defer close(sent)
		s.sock.Write(requests) // a failure shows in the responses
	}()
	defer func() { <-sent }()

	var firstErr error // all responses are read even after a refusal, so that the session can be closed
	for _, path := range paths {
		var replies [3]*wire.Reader
		for i := range replies {
			var code wire.Code
			if replies[i], code, err = s.readResponse(); err != nil {
				s.sock.Close()
				return err
			}
			if code != wire.OK && firstErr == nil {
				firstErr = codeError(path, code)
			}
		}
		if firstErr != nil {
			continue
		}
		n := sourceZnode{data: replies[0].Bytes(), stat: replies[0].Stat(), grants: replies[1].Grants(), children: replies[2].Texts()}
		if replies[0].Truncated() || replies[1].Truncated() || replies[2].Truncated() {
			firstErr = s.wrapError(errors.New("a response is truncated"))
		} else {
			firstErr = each(path, n)
		}
	}
	return firstErr
}
