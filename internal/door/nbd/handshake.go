package nbd

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// contextID is the number of base:allocation in replies.
const contextID = 1

// errAbort ends a negotiation as the client wants it.
var errAbort = errors.New("the client does not continue the handshake")

// optionHandlers are what options do. One that returns a device ends the negotiation.
var optionHandlers = map[nbd.Option]func(c *conn, data []byte) (*attached, error){
	nbd.OptExportName:      (*conn).exportName,
	nbd.OptAbort:           (*conn).abort,
	nbd.OptList:            (*conn).list,
	nbd.OptStartTLS:        (*conn).startTLS,
	nbd.OptInfo:            (*conn).info,
	nbd.OptGo:              (*conn).goOn,
	nbd.OptStructuredReply: (*conn).structuredReply,
	nbd.OptListMetaContext: (*conn).listMetaContext,
	nbd.OptSetMetaContext:  (*conn).setMetaContext,
}

// negotiate is the handshake. It ends with a device, or nil where the client wants none.
func (c *conn) negotiate() (*attached, error) {
	if _, err := c.net.Write(nbd.AppendGreeting(nil, nbd.FixedNewstyle|nbd.NoZeroes)); err != nil {
		return nil, err
	}
	var b [4]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return nil, err
	}
	flags, err := nbd.ParseClientFlags(b[:])
	if err != nil {
		return nil, err
	}
	c.noZeroes = flags&nbd.NoZeroes != 0
	for {
		dev, err := c.option()
		if errors.Is(err, errAbort) {
			return nil, nil //nolint:nilnil // the client wants no device
		}
		if err != nil || dev != nil {
			return dev, err
		}
	}
}

// option reads and answers one.
func (c *conn) option() (*attached, error) {
	var b [nbd.OptionHeaderSize]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return nil, err
	}
	h, err := nbd.ParseOptionHeader(b[:])
	if err != nil {
		return nil, err
	}
	if h.Size > nbd.MaxOption {
		if h.Size > nbd.MaxPayload || h.Option == nbd.OptExportName {
			return nil, fsapi.Errorf(fsapi.TooBig, "an option of %d bytes", h.Size)
		}
		if _, err := io.CopyN(io.Discard, c.in, int64(h.Size)); err != nil {
			return nil, err
		}
		return nil, c.refuse(h.Option, nbd.RepErrTooBig, "the option has too much data")
	}
	data := make([]byte, h.Size)
	if _, err := io.ReadFull(c.in, data); err != nil {
		return nil, err
	}
	if c.secure != nil && !c.tls && h.Option != nbd.OptStartTLS && h.Option != nbd.OptAbort {
		if h.Option == nbd.OptExportName {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "it asked for a device without TLS, which this address requires")
		}
		return nil, c.refuse(h.Option, nbd.RepErrTLSReqd, "this address requires TLS")
	}
	handle, ok := optionHandlers[h.Option]
	if !ok {
		return nil, c.refuse(h.Option, nbd.RepErrUnsup, "")
	}
	return handle(c, data)
}

func (c *conn) reply(to nbd.Option, r nbd.OptionReply, data []byte) error {
	_, err := c.net.Write(nbd.AppendReply(nil, to, r, data))
	return err
}

func (c *conn) refuse(to nbd.Option, r nbd.OptionReply, text string) error {
	return c.reply(to, r, []byte(text))
}

// plain answers an option that has no data: false where it has some.
func (c *conn) plain(to nbd.Option, data []byte) (bool, error) {
	if len(data) > 0 {
		return false, c.refuse(to, nbd.RepErrInvalid, "this option takes no data")
	}
	return true, nil
}

func (c *conn) abort([]byte) (*attached, error) {
	_ = c.reply(nbd.OptAbort, nbd.RepAck, nil) // the client may have left already
	return nil, errAbort
}

func (c *conn) structuredReply(data []byte) (*attached, error) {
	if ok, err := c.plain(nbd.OptStructuredReply, data); !ok {
		return nil, err
	}
	c.structured = true
	return nil, c.reply(nbd.OptStructuredReply, nbd.RepAck, nil)
}

// startTLS begins TLS. What was negotiated without it is forgotten, and what the client
// sent before TLS is not taken for something said in it.
func (c *conn) startTLS(data []byte) (*attached, error) {
	const o = nbd.OptStartTLS
	switch ok, err := c.plain(o, data); {
	case !ok:
		return nil, err
	case c.secure == nil:
		return nil, c.refuse(o, nbd.RepErrPolicy, "there is no TLS at this address")
	case c.tls:
		return nil, c.refuse(o, nbd.RepErrInvalid, "TLS has begun already")
	case c.in.Buffered() > 0:
		return nil, fsapi.Errorf(fsapi.Invalid, "it sent more before TLS had begun")
	}
	if err := c.reply(o, nbd.RepAck, nil); err != nil {
		return nil, err
	}
	t := tls.Server(c.Conn, c.secure)
	if err := t.HandshakeContext(c.ctx); err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "TLS did not begin: %w", plainError{err})
	}
	c.net, c.in, c.tls = t, bufio.NewReaderSize(t, 64<<10), true
	c.structured, c.hasContext = false, false
	return nil, nil //nolint:nilnil // there is no device yet
}

// plainError hides what an error wraps: a handshake that failed is worth a line in the log
// though it is an error of the network.
type plainError struct{ error }

// The list of devices reads listWidth volumes at a time, and leaves one out after listTimeout: a metadata group that is
// down must not hide the disks of the others.
const (
	listWidth   = 64
	listTimeout = 10 * time.Second
)

// devicesOf returns none for a volume that was deleted, or does not answer.
func (c *conn) devicesOf(volume string) ([]Device, error) {
	fs, _, err := c.d.o.Volumes.Volume(volume)
	if err != nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, listTimeout)
	defer cancel()
	devices, err := List(ctx, fs)
	if err != nil && (ctx.Err() != nil || errors.Is(err, fsapi.NoDevice)) {
		c.d.o.Log.Warn("nbd: the list of devices leaves out a volume that does not answer", "volume", volume, "err", err)
		return nil, nil
	}
	return devices, err
}

func (c *conn) list(data []byte) (*attached, error) {
	if ok, err := c.plain(nbd.OptList, data); !ok {
		return nil, err
	}
	names := c.d.o.Volumes.Names()
	devices := make([][]Device, len(names))
	var reads errgroup.Group
	reads.SetLimit(listWidth)
	for i, volume := range names {
		reads.Go(func() (err error) {
			devices[i], err = c.devicesOf(volume)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, c.refuse(nbd.OptList, nbd.RepErrPlatform, err.Error())
	}
	for i, volume := range names {
		prefix := volume + "/"
		if i == 0 {
			prefix = ""
		}
		for _, dev := range devices[i] {
			if err := c.reply(nbd.OptList, nbd.RepServer, nbd.AppendServer(nil, prefix+dev.Name, "")); err != nil {
				return nil, err
			}
		}
	}
	return nil, c.reply(nbd.OptList, nbd.RepAck, nil)
}

func (c *conn) exportName(data []byte) (*attached, error) {
	name, err := nbd.ParseString(data)
	if err != nil {
		return nil, err
	}
	dev, err := c.attach(name)
	if err != nil {
		return nil, err
	}
	if _, err := c.net.Write(dev.export.Append(nil, !c.noZeroes)); err != nil {
		return nil, errors.Join(err, dev.file.Close())
	}
	return dev, nil
}

func (c *conn) info(data []byte) (*attached, error) {
	dev, err := c.describe(nbd.OptInfo, data)
	if dev != nil {
		_ = dev.file.Close()
	}
	return nil, err
}

func (c *conn) goOn(data []byte) (*attached, error) { return c.describe(nbd.OptGo, data) }

// describe answers OptInfo and OptGo. The device is nil where the client was refused.
func (c *conn) describe(o nbd.Option, data []byte) (*attached, error) {
	g, err := nbd.ParseGo(data)
	if err != nil {
		return nil, c.refuse(o, nbd.RepErrInvalid, err.Error())
	}
	open := c.attach
	if o == nbd.OptInfo {
		open = c.look
	}
	dev, err := open(g.Name)
	if err != nil {
		return nil, c.refuse(o, refusal(err), err.Error())
	}
	var b []byte
	add := func(data []byte) { b = nbd.AppendReply(b, o, nbd.RepInfo, data) }
	add(dev.export.AppendInfo(nil))
	for _, want := range g.Want {
		switch want {
		case nbd.InfoBlockSize:
			add(nbd.BlockSize{Min: 1, Preferred: 4096, Max: nbd.MaxPayload}.AppendInfo(nil))
		case nbd.InfoName:
			add(nbd.AppendInfoText(nil, nbd.InfoName, g.Name))
		case nbd.InfoDescription:
			add(nbd.AppendInfoText(nil, nbd.InfoDescription, dev.about))
		case nbd.InfoExport:
		}
	}
	if _, err := c.net.Write(nbd.AppendReply(b, o, nbd.RepAck, nil)); err != nil {
		return nil, errors.Join(err, dev.file.Close())
	}
	return dev, nil
}

// refusal is how an option fails for an error.
func refusal(err error) nbd.OptionReply {
	switch fsapi.KindOf(err) {
	case fsapi.NotExist:
		return nbd.RepErrUnknown
	case fsapi.Invalid, fsapi.NameTooLong:
		return nbd.RepErrInvalid
	case fsapi.Closed, fsapi.Interrupted:
		return nbd.RepErrShutdown
	}
	return nbd.RepErrPolicy
}

func (c *conn) listMetaContext(data []byte) (*attached, error) {
	return nil, c.metaContext(nbd.OptListMetaContext, data)
}

func (c *conn) setMetaContext(data []byte) (*attached, error) {
	c.hasContext = false // even where this fails
	return nil, c.metaContext(nbd.OptSetMetaContext, data)
}

// metaContext offers or chooses base:allocation, the only one.
func (c *conn) metaContext(o nbd.Option, data []byte) error {
	m, err := nbd.ParseMetaContexts(data)
	if err == nil && !c.structured {
		err = errors.New("ask for structured replies first")
	}
	if err != nil {
		return c.refuse(o, nbd.RepErrInvalid, err.Error())
	}
	dev, err := c.look(m.Name)
	if err != nil {
		return c.refuse(o, refusal(err), err.Error())
	}
	_ = dev.file.Close()
	list := o == nbd.OptListMetaContext
	chosen := list && len(m.Queries) == 0
	for _, q := range m.Queries {
		chosen = chosen || q == nbd.Allocation || list && q == "base:"
	}
	if chosen {
		id := uint32(contextID)
		if list {
			id = 0
		} else {
			c.hasContext, c.contextOf = true, m.Name
		}
		if err := c.reply(o, nbd.RepMetaContext, nbd.AppendMetaContext(nil, id, nbd.Allocation)); err != nil {
			return err
		}
	}
	return c.reply(o, nbd.RepAck, nil)
}
