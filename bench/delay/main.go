// Command delay forwards TCP connections, and adds a round-trip time to them:
//
//	go run ./bench/delay 4ms 127.0.0.1:7500 127.0.0.1:7480
//
// It owns: the delay. It must not know the protocol.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

func main() {
	fmt.Fprintln(os.Stderr, "delay:", run(context.Background(), os.Args[1:]))
	os.Exit(1)
}

// run returns only with an error.
func run(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("usage: delay ROUND-TRIP LISTEN TARGET")
	}
	roundTrip, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", args[1])
	if err != nil {
		return err
	}
	for {
		client, err := l.Accept()
		if err != nil {
			return err
		}
		server, err := new(net.Dialer).DialContext(ctx, "tcp", args[2])
		if err != nil {
			_ = client.Close()
			continue
		}
		go forward(server, client, roundTrip/2)
		go forward(client, server, roundTrip/2)
	}
}

// piece is bytes on their way.
type piece struct {
	due  time.Time
	data []byte
}

// forward copies src to dst, each piece delay after it has arrived, and then closes dst.
func forward(dst, src net.Conn, delay time.Duration) {
	line := make(chan piece, 1024)
	go func() {
		defer close(line)
		buf := make([]byte, 256<<10)
		for {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			line <- piece{time.Now().Add(delay), bytes.Clone(buf[:n])}
		}
	}()
	for p := range line {
		time.Sleep(time.Until(p.due))
		_, _ = dst.Write(p.data) // a failure ends the other direction too, which closes src
	}
	_ = dst.Close()
}
