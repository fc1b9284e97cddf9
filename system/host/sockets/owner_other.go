//go:build !linux

package transport

import (
	"errors"
	"net"
)

func connectionOwner(_, _ net.Addr) (int, error) { return 0, errors.ErrUnsupported }
func listenerOwner(*net.TCPAddr) (int, error)    { return 0, errors.ErrUnsupported }
