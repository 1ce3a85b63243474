//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// An address is a vip on a network device of this machine.
type address struct {
	prefix netip.Prefix
	device string
}

func newAddress(cidr, device string) (address, error) {
	p, err := netip.ParsePrefix(cidr)
	if err != nil || !p.Addr().Is4() {
		return address{}, fmt.Errorf("-address %q: give an IPv4 address with its prefix length, such as 10.0.0.100/24", cidr)
	}
	if _, err := net.InterfaceByName(device); err != nil { // else this machine would never stand for election
		return address{}, fmt.Errorf("-device %q: %w; ip link shows what this machine has", device, err)
	}
	return address{p, device}, nil
}

// Fit: a machine whose cable is out leaves the address to others.
func (a address) Fit(context.Context) error {
	dev, err := net.InterfaceByName(a.device)
	if err == nil && dev.Flags&net.FlagRunning == 0 {
		err = fmt.Errorf("%s has no link", a.device)
	}
	return err
}

// Up leaves a margin of one second, since the kernel checks lifetimes only now and then.
func (a address) Up(ctx context.Context, d time.Duration) error {
	left := int((d - time.Second) / time.Second)
	if left < 1 {
		return nil // what it has lasts
	}
	had, life := a.isUp(), fmt.Sprint(left)
	if err := a.ip(ctx, "replace", "valid_lft", life, "preferred_lft", life); err != nil || had {
		return err
	}
	return a.announce()
}

func (a address) isUp() bool {
	dev, err := net.InterfaceByName(a.device)
	if err != nil {
		return false
	}
	all, _ := dev.Addrs()
	return slices.ContainsFunc(all, func(x net.Addr) bool { return x.String() == a.prefix.String() })
}

func (a address) Down() error { return a.ip(context.Background(), "del") }

func (a address) ip(ctx context.Context, do string, more ...string) error {
	args := append([]string{"address", do, a.prefix.String(), "dev", a.device}, more...)
	if out, err := exec.CommandContext(ctx, "ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip address %s: %w: %s", do, err, out)
	}
	return nil
}

// announce tells the neighbours which machine the address is at now (a gratuitous
// ARP, RFC 5227). Otherwise they would send to the former machine for a minute.
func (a address) announce() error {
	dev, err := net.InterfaceByName(a.device)
	if err != nil {
		return err
	}
	s, err := syscall.Socket(syscall.AF_PACKET, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("announce the address: %w", err)
	}
	ip := a.prefix.Addr().AsSlice()
	p := binary.BigEndian.AppendUint64(nil, 0x0001_0800_06_04_0001) // Ethernet, IPv4, a request
	p = append(append(p, dev.HardwareAddr...), ip...)
	p = append(append(p, 0, 0, 0, 0, 0, 0), ip...)
	arp := binary.NativeEndian.Uint16([]byte{0x08, 0x06}) // in network order
	to := syscall.SockaddrLinklayer{Protocol: arp, Ifindex: dev.Index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}}
	return errors.Join(syscall.Sendto(s, p, 0, &to), syscall.Close(s))
}
