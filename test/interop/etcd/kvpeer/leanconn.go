package main

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// dialLean gives a connection whose client waits for operationMax at most, in the way that leaves most of the machine to the store.
// One client alone waits in the kernel: to be woken by the runtime's scheduler adds a tenth to a put. Many wait in that scheduler:
// with a thread each they took a quarter of the store's processor from it, while the other one was idle for half of the time.
func dialLean(host string, alone bool) (io.ReadWriteCloser, error) {
	if alone {
		return dialBlocking(host)
	}
	conn, err := net.Dial("tcp", host)
	return limitedConn{conn}, err
}

// limitedConn begins a new deadline with each request.
type limitedConn struct{ net.Conn }

func (c limitedConn) Write(request []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(operationMax)); err != nil {
		return 0, err
	}
	return c.Conn.Write(request)
}

func dialBlocking(host string) (*os.File, error) {
	address, err := net.ResolveTCPAddr("tcp4", host)
	if err != nil {
		return nil, err
	}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	conn := os.NewFile(uintptr(fd), host)
	to := &syscall.SockaddrInet4{Port: address.Port}
	copy(to.Addr[:], address.IP.To4())
	limit := syscall.NsecToTimeval(int64(operationMax))
	for _, err := range []error{
		syscall.Connect(fd, to),
		syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1),
		syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_RCVTIMEO, &limit),
		syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_SNDTIMEO, &limit),
	} {
		if err != nil {
			conn.Close()
			return nil, os.NewSyscallError("connect", err)
		}
	}
	return conn, nil
}
