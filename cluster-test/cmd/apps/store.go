package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/internal/listen"
)

// A store keeps the keys of applications: nodes of peer, or members of a stock etcd.
type store struct {
	dir      string
	commands [][]string
	running  []*exec.Cmd
	first    int // port
	release  func()
}

// Each machine has this many ports, of which the first ones are for clients.
const (
	clientPorts = 2
	portsEach   = clientPorts + 3
)

// port is the client port of that number on machine i.
func (s *store) port(i, number int) int { return s.first + i*portsEach + number }

func (s *store) address(i, number int) string { return fmt.Sprint("127.0.0.1:", s.port(i, number)) }

func (s *store) socket(i int) string { return filepath.Join(s.dir, fmt.Sprint("run", i), "peer.sock") }

func (p programs) newStore(machines int) (s *store, err error) {
	s = &store{running: make([]*exec.Cmd, machines)}
	if s.dir, err = os.MkdirTemp(p.dir, "store"); err != nil {
		return nil, err
	}
	s.first, s.release, err = listen.ReservePorts(machines * portsEach)
	return s, err
}

// startNodes starts nodes of peer. apps returns the value of that key for machine i.
func (p programs) startNodes(ctx context.Context, machines int, apps func(s *store, i int) string) (*store, error) {
	s, err := p.newStore(machines)
	if err != nil {
		return nil, err
	}
	secret, err := output(ctx, p.peer, "secret", "new")
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(s.dir, "secret"), []byte(secret), 0o600); err != nil {
		return nil, err
	}
	var join []string
	for i := range machines {
		join = append(join, s.address(i, clientPorts))
	}
	for i := range machines {
		command := []string{p.peer, "run", "--config", os.DevNull, "--name", fmt.Sprint("box", i), "--data-dir", filepath.Join(s.dir, fmt.Sprint("data", i)),
			"--socket", s.socket(i), "--apps", apps(s, i)}
		if machines > 1 {
			command = append(command, "--cluster", "acme", "--join", strings.Join(join, ","), "--base-port", fmt.Sprint(s.port(i, clientPorts)),
				"--secret-file", filepath.Join(s.dir, "secret"))
		}
		s.commands = append(s.commands, command)
	}
	err = s.startAll()
	for i := 0; i < machines && err == nil; i++ {
		_, err = output(ctx, p.peer, "wait-ready", "--quorum", "--timeout", "3m", "--socket", s.socket(i))
	}
	if err != nil {
		s.close()
	}
	return s, err
}

// startStock starts members of etcd with their defaults.
func (p programs) startStock(machines int) (*store, error) {
	s, err := p.newStore(machines)
	if err != nil {
		return nil, err
	}
	var all []string
	for i := range machines {
		all = append(all, fmt.Sprintf("box%d=http://%s", i, s.address(i, clientPorts)))
	}
	for i := range machines {
		clients, peers := "http://"+s.address(i, 0), "http://"+s.address(i, clientPorts)
		s.commands = append(s.commands, []string{p.etcd, "--name", fmt.Sprint("box", i), "--data-dir", filepath.Join(s.dir, fmt.Sprint("data", i)), "--log-level", "warn",
			"--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
			"--initial-cluster", strings.Join(all, ",")})
	}
	if err = s.startAll(); err != nil {
		s.close()
	}
	return s, err
}

func (s *store) startAll() error {
	for i := range s.commands {
		if err := s.start(i); err != nil {
			return err
		}
	}
	return nil
}

// start starts the process of machine i, unless it runs.
func (s *store) start(i int) error {
	if s.running[i] != nil {
		return nil
	}
	cmd := exec.Command(s.commands[i][0], s.commands[i][1:]...)
	if err := startLogged(cmd, filepath.Join(s.dir, fmt.Sprint("box", i, ".log"))); err != nil {
		return err
	}
	s.running[i] = cmd
	return nil
}

func (s *store) kill(i int) {
	if cmd := s.running[i]; cmd != nil {
		cmd.Process.Kill()
		cmd.Wait()
		s.running[i] = nil
	}
}

func (s *store) close() {
	for i := range s.running {
		s.kill(i)
	}
	s.release()
}

func startLogged(cmd *exec.Cmd, path string) error {
	log, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd.Stderr = log
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	return cmd.Start()
}
