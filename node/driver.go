package node

import "github.com/quorate/quorate/bootstrap"

// A driver tracks the state of the other nodes. It is a [bootstrap.Driver], or a [bootstrap.Client]
// if Config.Client is set.
type driver interface {
	Status() bootstrap.DriverStatus
	Changed() <-chan struct{}
	Hurry()
	Close()
}
