package rpc

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// hasCode is set in the arg of a failure frame whose low 16 bits are an fsapi.Code, even if that is 0.
// Releases without codes send an arg of 0, and ignore the one they receive.
const hasCode = 1 << 16

// encodeFailure returns the frame that fails call id with err.
func encodeFailure(id uint64, err error) (f frameHeader, head []byte) {
	text := err.Error()
	f = frameHeader{kind: kindFailure, id: id, op: uint16(fsapi.KindOf(err)), arg: hasCode | uint32(fsapi.CodeOf(err))}
	return f, []byte(text[:min(len(text), MaxHead)])
}

// decodeFailure returns the error in a failure frame. It keeps a code that this release does not know, so
// that a proxy passes it on.
func decodeFailure(f *frameHeader, head []byte) error {
	err := &fsapi.Error{Kind: fsapi.Kind(f.op), Code: fsapi.Code(f.arg), Msg: string(head)}
	if f.arg&hasCode == 0 {
		err.Code = legacyCode(err.Kind, err.Msg)
	}
	return err
}

// legacyErrors lists how releases without codes word these errors. Those releases match the same texts in
// our replies, so the errors must keep them. New codes need no row.
var legacyErrors = [...]struct {
	code fsapi.Code
	kind fsapi.Kind
	text string
}{
	{fsapi.CodeShareDenied, fsapi.Busy, "the file is in use: a share reservation forbids this access"},
	{fsapi.CodeGrace, fsapi.WouldBlock, "the server was restarted: locks are reserved for their previous owners"},
	{fsapi.CodeNoGrace, fsapi.Stale, "the time to reclaim locks has passed"},
	{fsapi.CodeRecalling, fsapi.WouldBlock, "a delegation of the file is being recalled"},
	{fsapi.CodeChanged, fsapi.Conflict, "the file was changed while it was read: try again, or read it from a snapshot"},
	{fsapi.CodeOtherStore, fsapi.Busy, "belongs to another store"},
	{fsapi.CodeTakenByStore, fsapi.NoDevice, "taken over by another store"},
	{fsapi.CodeTakenByClone, fsapi.NoDevice, "opened by another copy of this store"},
	{fsapi.CodeTakenByClone, fsapi.Busy, "opened by another copy of this store"},
}

// legacyCode infers the code of an error from an older peer, or returns 0.
func legacyCode(kind fsapi.Kind, text string) fsapi.Code {
	for _, e := range legacyErrors {
		if e.kind == kind && strings.Contains(text, e.text) {
			return e.code
		}
	}
	return 0
}
