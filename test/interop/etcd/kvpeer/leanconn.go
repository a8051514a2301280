package main

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"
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

// blockingConn waits without telling the runtime, whose monitor would else wake some five times a put to look after the thread.
// The collector can stop it only because the socket has timeouts: with them a signal ends the call instead of restarting it.
type blockingConn int

func (c blockingConn) Read(into []byte) (int, error) {
	count, err := c.call(syscall.SYS_READ, into)
	if count == 0 && err == nil {
		return 0, io.EOF
	}
	return count, err
}

func (c blockingConn) Write(request []byte) (done int, err error) {
	for count := 0; done < len(request) && err == nil; done += count {
		count, err = c.call(syscall.SYS_WRITE, request[done:])
	}
	return done, err
}

func (c blockingConn) Close() error { return syscall.Close(int(c)) }

func (c blockingConn) call(number uintptr, bytes []byte) (int, error) {
	for until := time.Now().Add(operationMax); time.Now().Before(until); {
		count, _, errno := syscall.RawSyscall(number, uintptr(c), uintptr(unsafe.Pointer(unsafe.SliceData(bytes))), uintptr(len(bytes)))
		if errno == 0 {
			return int(count), nil
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
	return 0, os.ErrDeadlineExceeded
}

func dialBlocking(host string) (io.ReadWriteCloser, error) {
	address, err := net.ResolveTCPAddr("tcp4", host)
	if err != nil {
		return nil, err
	}
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	conn := blockingConn(fd)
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
