package rpc

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The code decides, not the text: a file's name may spell any message.
func TestCodeSurvivesCall(t *testing.T) {
	sent := []error{
		fsapi.Wrap(fsapi.IO, fsapi.Codef(fsapi.Stale, fsapi.CodeNoGrace, "reworded"), "lock"),
		fsapi.Errorf(fsapi.Stale, "open %q", "the time to reclaim locks has passed"),
		fsapi.Codef(fsapi.Busy, 65535, "from a newer release"),
	}
	h := handlerFunc(func(_ context.Context, c *Call) (Reply, error) { return Reply{}, sent[c.Op] })
	a, b := net.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if s, _, err := Accept(b, Versions{1, 1}, NewPool(1<<20), func(*Server, []byte) (Handler, []byte, error) { return h, nil, nil }); err == nil {
			_ = s.Serve(h)
		}
	})
	c, _, err := Connect(t.Context(), a, Versions{1, 1}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i, want := range []fsapi.Code{fsapi.CodeNoGrace, 0, 65535} {
		_, _, err := c.Call(t.Context(), uint16(i), nil, nil, nil)
		if fsapi.CodeOf(err) != want || fsapi.KindOf(err) != fsapi.KindOf(sent[i]) || err.Error() != sent[i].Error() {
			t.Errorf("%v arrived as %#v", sent[i], err)
		}
	}
}

func TestCodeSurvivesForwardedHandshake(t *testing.T) {
	client, proxyIn := net.Pipe()
	proxyOut, server := net.Pipe()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if h, err := ReadHello(server); err == nil {
			h.Refuse(fsapi.Codef(fsapi.WouldBlock, fsapi.CodeGrace, "wait"))
		}
	})
	wg.Go(func() {
		if h, err := ReadHello(proxyIn); err == nil {
			_ = h.Forward(proxyOut, nil)
		}
	})
	if _, _, err := Connect(t.Context(), client, Versions{1, 1}, nil, nil); !errors.Is(err, fsapi.CodeGrace) {
		t.Errorf("got %#v", err)
	}
}

// Release 0.10.0 ignores bytes 16 to 19 of a failure. It would show a longer head as text, misread data as
// the next frame, and reject a last byte other than 0.
func TestFailureFrameSuitsOlderPeers(t *testing.T) {
	got := encodeFrame(encodeFailure(7, fsapi.Codef(fsapi.Stale, fsapi.CodeNoGrace, "no")))
	want := []byte{0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 1, 0, 3, 0, 8, 5, 0, 'n', 'o'}
	if !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}

// The texts are those of release 0.10.0 (commit 9706faca), and must not be edited.
func TestFailuresOfOlderPeers(t *testing.T) {
	for _, c := range []struct {
		want fsapi.Code
		kind fsapi.Kind
		text string
	}{
		{1, fsapi.Busy, "open: the file is in use: a share reservation forbids this access"},
		{2, fsapi.WouldBlock, "the server was restarted: locks are reserved for their previous owners"},
		{3, fsapi.Stale, "the time to reclaim locks has passed"},
		{4, fsapi.WouldBlock, "a delegation of the file is being recalled"},
		{5, fsapi.Conflict, "the file was changed while it was read: try again, or read it from a snapshot"},
		{6, fsapi.Busy, "/d belongs to another store (01, claimed from host h on 2026-01-02), and two stores in one place destroy each other's data"},
		{7, fsapi.NoDevice, "drive d: stat a: /d was taken over by another store (01, from host h on 2026-01-02): this server no longer uses it"},
		{8, fsapi.NoDevice, "drive d: stat a: /d was opened by another copy of this store (01, from host h on 2026-01-02): this server no longer uses it"},
		{8, fsapi.Busy, "/d was opened by another copy of this store at the same moment (from host h): see that only one runs"},
		{0, fsapi.Invalid, "keyring: the copy belongs to another store"},
		{0, fsapi.Busy, "device or resource busy"},
	} {
		err := decodeFailure(&frameHeader{kind: kindFailure, op: uint16(c.kind)}, []byte(c.text))
		if fsapi.CodeOf(err) != c.want || fsapi.KindOf(err) != c.kind || err.Error() != c.text {
			t.Errorf("got %#v, want code %d", err, c.want)
		}
	}
}
