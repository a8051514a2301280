package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// A node closes a connection that asked nothing for ten seconds.
const idleMax = 5 * time.Second

// leanHTTP speaks just enough HTTP/1.1 over a connection of its own: a request is one write, its answer is read where it lies.
// What net/http does around that costs a client more than the store's nodes together, on the cores that they share.
type leanHTTP struct {
	host  string
	alone bool
	conn  io.ReadWriteCloser
	in    *bufio.Reader
	out   []byte
	used  time.Time
}

func dialHTTP(url string, alone bool) (*leanHTTP, error) {
	host := strings.TrimPrefix(url, "http://")
	c := &leanHTTP{host: host, alone: alone}
	return c, c.dial()
}

func (c *leanHTTP) dial() error {
	conn, err := dialLean(c.host, c.alone)
	if err != nil {
		return err
	}
	if c.conn != nil {
		c.conn.Close()
	}
	c.conn, c.in, c.used = conn, bufio.NewReaderSize(conn, 16<<10), time.Now()
	return nil
}

func (c *leanHTTP) head(method, key string) {
	c.out = append(c.out[:0], method...)
	c.out = append(c.out, " /kv/"...)
	c.out = append(c.out, key...)
	c.out = append(c.out, " HTTP/1.1\r\nHost: "...)
	c.out = append(c.out, c.host...)
	c.out = append(c.out, "\r\n"...)
}

func (c *leanHTTP) put(_ context.Context, key string, value []byte) error {
	c.head("PUT", key)
	c.out = append(c.out, "Content-Length: "...)
	c.out = strconv.AppendInt(c.out, int64(len(value)), 10)
	c.out = append(c.out, "\r\n\r\n"...)
	c.out = append(c.out, value...)
	return c.ask()
}

func (c *leanHTTP) read(_ context.Context, key string) error {
	c.head("GET", key)
	c.out = append(c.out, "\r\n"...)
	return c.ask()
}

var lengthName = []byte("content-length:")

func (c *leanHTTP) ask() error {
	if time.Since(c.used) > idleMax {
		if err := c.dial(); err != nil {
			return err
		}
	}
	c.used = time.Now()
	if _, err := c.conn.Write(c.out); err != nil {
		return err
	}
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return err
	}
	if len(line) < len("HTTP/1.1 200") {
		return fmt.Errorf("the status line is %q", line)
	}
	status := string(line[9:12])
	length := -1
	for {
		if line, err = c.in.ReadSlice('\n'); err != nil {
			return err
		}
		if len(line) <= 2 {
			break
		}
		if len(line) > len(lengthName) && bytes.EqualFold(line[:len(lengthName)], lengthName) {
			if length, err = strconv.Atoi(string(bytes.TrimSpace(line[len(lengthName):]))); err != nil {
				return err
			}
		}
	}
	if length < 0 {
		return fmt.Errorf("an answer %s without a length", status)
	}
	if status == "200" {
		_, err = c.in.Discard(length)
		return err
	}
	body := make([]byte, min(length, 300))
	if _, err = io.ReadFull(c.in, body); err != nil {
		return err
	}
	return fmt.Errorf("answered %s: %s", status, body)
}
