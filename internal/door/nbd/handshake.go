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

// contextID is the metadata context ID that this server assigns to base:allocation.
const contextID = 1

// errAbort reports that the client has sent OptAbort.
var errAbort = errors.New("the client does not continue the handshake")

// optionHandlers lists the supported options. A handler that returns a device ends the handshake, and one that
// returns an error closes the connection. Refusing an option is not an error.
var optionHandlers = map[nbd.Option]func(c *conn, data []byte) (*openDevice, error){
	nbd.OptExportName:      (*conn).exportName,
	nbd.OptAbort:           (*conn).abort,
	nbd.OptList:            (*conn).list,
	nbd.OptStartTLS:        (*conn).startTLS,
	nbd.OptInfo:            (*conn).info,
	nbd.OptGo:              (*conn).optGo,
	nbd.OptStructuredReply: (*conn).structuredReply,
	nbd.OptListMetaContext: (*conn).listMetaContext,
	nbd.OptSetMetaContext:  (*conn).setMetaContext,
}

// negotiate runs the fixed newstyle handshake. It returns the attached device, or nil if the client aborts.
func (c *conn) negotiate() (*openDevice, error) {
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
			return nil, nil // the client aborted
		}
		if err != nil || dev != nil {
			return dev, err
		}
	}
}

// option reads one option and replies to it. If TLS is configured, it must be started first.
func (c *conn) option() (*openDevice, error) {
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

// requireEmpty reports whether an option's data is empty. If not, it refuses the option.
func (c *conn) requireEmpty(to nbd.Option, data []byte) (bool, error) {
	if len(data) > 0 {
		return false, c.refuse(to, nbd.RepErrInvalid, "this option takes no data")
	}
	return true, nil
}

func (c *conn) abort([]byte) (*openDevice, error) {
	_ = c.reply(nbd.OptAbort, nbd.RepAck, nil) // the client may have left already
	return nil, errAbort
}

func (c *conn) structuredReply(data []byte) (*openDevice, error) {
	if ok, err := c.requireEmpty(nbd.OptStructuredReply, data); !ok {
		return nil, err
	}
	c.structured = true
	return nil, c.reply(nbd.OptStructuredReply, nbd.RepAck, nil)
}

// startTLS upgrades the connection. It discards the options negotiated so far, and rejects buffered plaintext,
// which must not be mistaken for data sent over TLS.
func (c *conn) startTLS(data []byte) (*openDevice, error) {
	const o = nbd.OptStartTLS
	switch ok, err := c.requireEmpty(o, data); {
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
		return nil, fsapi.Errorf(fsapi.Unauthorized, "TLS did not begin: %w", opaqueError{err})
	}
	c.net, c.in, c.tls = t, bufio.NewReaderSize(t, 64<<10), true
	c.structured, c.hasContext = false, false
	return nil, nil // there is no device yet
}

// opaqueError hides the wrapped error from errors.Is and errors.As. Network errors are normally not logged, but
// a failed TLS handshake should be.
type opaqueError struct{ error }

// The list of devices reads listWidth volumes at a time, and leaves one out after listTimeout: a metadata group that is
// down must not hide the disks of the others.
const (
	listWidth   = 64
	listTimeout = 10 * time.Second
)

// devicesOf lists a volume's devices. The list is empty if the volume was deleted or is unreachable.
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

func (c *conn) list(data []byte) (*openDevice, error) {
	if ok, err := c.requireEmpty(nbd.OptList, data); !ok {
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

func (c *conn) exportName(data []byte) (*openDevice, error) {
	name, err := nbd.ParseString(data)
	if err != nil {
		return nil, err
	}
	dev, err := c.attach(name)
	if err != nil {
		return nil, err
	}
	if _, err := c.net.Write(dev.export.Append(nil, !c.noZeroes)); err != nil {
		return nil, errors.Join(err, dev.close(true))
	}
	return dev, nil
}

func (c *conn) info(data []byte) (*openDevice, error) {
	dev, err := c.describe(nbd.OptInfo, data)
	if dev != nil {
		_ = dev.file.Close()
	}
	return nil, err
}

func (c *conn) optGo(data []byte) (*openDevice, error) { return c.describe(nbd.OptGo, data) }

// describe handles OptInfo and OptGo. It returns a nil device if it has refused the option.
func (c *conn) describe(o nbd.Option, data []byte) (*openDevice, error) {
	g, err := nbd.ParseGo(data)
	if err != nil {
		return nil, c.refuse(o, nbd.RepErrInvalid, err.Error())
	}
	open := c.attach
	if o == nbd.OptInfo {
		open = c.openUnlocked
	}
	dev, err := open(g.Name)
	if err != nil {
		return nil, c.refuse(o, errorReply(err), err.Error())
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
			add(nbd.AppendInfoText(nil, nbd.InfoDescription, dev.description))
		case nbd.InfoExport:
		}
	}
	if _, err := c.net.Write(nbd.AppendReply(b, o, nbd.RepAck, nil)); err != nil {
		return nil, errors.Join(err, dev.close(true))
	}
	return dev, nil
}

// errorReply returns the option reply type for err.
func errorReply(err error) nbd.OptionReply {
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

func (c *conn) listMetaContext(data []byte) (*openDevice, error) {
	return nil, c.metaContext(nbd.OptListMetaContext, data)
}

func (c *conn) setMetaContext(data []byte) (*openDevice, error) {
	c.hasContext = false // even a failed request clears the previous selection
	return nil, c.metaContext(nbd.OptSetMetaContext, data)
}

// metaContext lists or selects base:allocation, the only supported metadata context.
func (c *conn) metaContext(o nbd.Option, data []byte) error {
	m, err := nbd.ParseMetaContexts(data)
	if err == nil && !c.structured {
		err = errors.New("ask for structured replies first")
	}
	if err != nil {
		return c.refuse(o, nbd.RepErrInvalid, err.Error())
	}
	dev, err := c.openUnlocked(m.Name)
	if err != nil {
		return c.refuse(o, errorReply(err), err.Error())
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
