package oncrpc

import (
	"errors"
	"net"
	"sync"

	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// Limits for UDP.
const (
	maxDatagram  = 64 << 10
	maxDatagrams = 64 // calls in flight; further ones are dropped, and their clients retransmit
)

// ServePacket takes ownership of c, and serves its datagrams in the background until Shutdown.
func (s *Server) ServePacket(c net.PacketConn) { s.net.Own(c, func() { s.serveDatagrams(c) }) }

func (s *Server) serveDatagrams(c net.PacketConn) {
	var calls sync.WaitGroup
	defer calls.Wait()
	slots := make(chan struct{}, maxDatagrams)
	local := stream.AddrOf(c.LocalAddr())
	for {
		b := s.pool.Buffer(maxDatagram)
		n, from, err := c.ReadFrom(*b)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		r := &Request{Client: stream.AddrOf(from), Local: local}
		if err == nil {
			r.Call, r.Args, err = rpcmsg.ParseCall((*b)[:n])
		}
		if err != nil { // send no reply: the source address may be forged
			s.pool.Recycle(b)
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			s.pool.Recycle(b)
			continue
		}
		calls.Go(func() {
			out := s.pool.Buffer(maxDatagram)
			if reply := s.run(s.net.Context(), r, s.program(r.Program), *out); len(reply) <= maxDatagram {
				_, _ = c.WriteTo(reply[rpcmsg.MarkSize:], from)
			}
			s.pool.Recycle(out)
			s.pool.Recycle(b)
			<-slots
		})
	}
}
