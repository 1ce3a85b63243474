//go:build !linux

package bootstrap

import "net"

func setUserTimeout(net.Conn) {}
