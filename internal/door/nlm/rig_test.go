package nlm

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// rig is a server of locks over a volume in memory, and the lock manager and status monitor of
// a client, all on loopback.
type rig struct {
	*testing.T
	meta  *meta.Store
	blob  *blob.Store
	vol   meta.Volume
	grace time.Duration
	clock clock.Clock                                                                // nil: the machine's
	by    func(netip.Addr) (func(context.Context, string) (net.Conn, error), string) // Options.Elsewhere

	fs   *local.FS
	door *Door
	srv  *oncrpc.Server

	client *oncrpc.Server
	at     map[string]netip.AddrPort // of the client, by network

	mu     sync.Mutex
	addr   map[string]string                                            // of the server, by network; guarded by mu
	answer func(proc uint32, a nlm.TestArgs) (s nlm.Stat, answers bool) // to GRANTED and GRANTED_MSG; guarded by mu
	heard  chan heard                                                   // what the client was called with
}

// heard is a call of the client: its procedure, and the arguments that tests look at.
type heard struct {
	proc  uint32
	test  nlm.TestArgs
	res   nlm.TestRes
	state nlm.Notify
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newRig(t *testing.T) *rig { return newRigWith(t, nil) }

func newRigWith(t *testing.T, c clock.Clock) *rig {
	t.Helper()
	r := &rig{T: t, clock: c, grace: time.Hour, heard: make(chan heard, 100), at: map[string]netip.AddrPort{}}
	r.answers(func(uint32, nlm.TestArgs) (nlm.Stat, bool) { return nlm.Granted, true })
	engine, err := mem.Open(mem.Options{})
	must(t, err)
	r.meta, err = meta.Open(t.Context(), engine, meta.Options{})
	must(t, err)
	r.blob, err = blob.New(blob.Options{Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM},
		Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	must(t, err)
	r.vol, err = r.meta.CreateVolume(t.Context(), meta.Volume{Name: "v", Encrypted: true, Policy: policy.Default()})
	must(t, err)
	r.client = oncrpc.NewServer(oncrpc.Options{Name: "client", MaxRecord: 1 << 16, MaxConnections: 99,
		Log: slog.New(slog.DiscardHandler), Programs: []oncrpc.Program{
			{Number: nlm.Program, Lowest: 1, Highest: 4, Serve: r.lockd},
			{Number: nlm.MonitorProgram, Lowest: 1, Highest: 1, Serve: r.statd},
		}})
	r.at["tcp"], r.at["udp"] = listen(t, r.client)
	r.start()
	t.Cleanup(func() {
		r.stop()
		must(t, r.client.Shutdown(context.Background()))
		must(t, r.blob.Close())
		must(t, engine.Close())
	})
	return r
}

func listen(t *testing.T, s *oncrpc.Server) (tcp, udp netip.AddrPort) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s.Serve(l)
	p, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	s.ServePacket(p)
	return netip.MustParseAddrPort(l.Addr().String()), netip.MustParseAddrPort(p.LocalAddr().String())
}

// start starts the server, with what it had before.
func (r *rig) start() {
	r.Helper()
	var err error
	r.fs, err = local.New(local.Options{Meta: r.meta, Blob: local.AdaptBlobStore(r.blob), Volume: r.vol.ID})
	must(r, err)
	r.door, err = New(Options{
		Find: func(_ context.Context, _ *oncrpc.Request, h []byte) (vfs.FS, fsapi.VolumeID, fsapi.Ino, error) {
			if len(h) != 8 {
				return nil, 0, 0, fsapi.Errorf(fsapi.BadHandle, "not a handle")
			}
			return r.fs, r.vol.ID, fsapi.Ino(binary.BigEndian.Uint64(h)), nil
		},
		Reserve: func(_ fsapi.VolumeID, inodes map[fsapi.Ino]bool) func() { return r.fs.Locks().Reserve(inodes) },
		Records: r.meta, Grace: r.grace, Name: "server", Elsewhere: r.by, Clock: r.clock,
		Locate: func(_ context.Context, _ oncrpc.Caller, network string, _ netip.Addr, _, _ uint32) (netip.AddrPort, error) {
			return r.at[network], nil
		},
	})
	must(r, err)
	r.srv = oncrpc.NewServer(oncrpc.Options{Name: "NLM", Programs: r.door.Programs(), MaxRecord: 1 << 16, MaxConnections: 99,
		Log: slog.New(slog.DiscardHandler)})
	tcp, udp := listen(r.T, r.srv)
	r.mu.Lock()
	r.addr = map[string]string{"tcp": tcp.String(), "udp": udp.String()}
	r.mu.Unlock()
	r.door.Start()
}

func (r *rig) server(network string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.addr[network]
}

func (r *rig) stop() {
	r.Helper()
	must(r, r.srv.Shutdown(context.Background()))
	must(r, r.door.Close())
	must(r, r.fs.Close(context.Background()))
}

// crash ends the server without a word: records stay as they are.
func (r *rig) crash() {
	r.Helper()
	r.door.o.Records = dead{r.meta}
	r.stop()
}

// dead are records that nobody can change any more.
type dead struct{ Records }

func (dead) PutSetting(context.Context, string, []byte) error { return nil }
func (dead) DeleteSetting(context.Context, string) error      { return nil }

// file makes a file, and returns its handle.
func (r *rig) file(name string) []byte {
	r.Helper()
	a, err := r.fs.Mknod(r.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
	must(r, err)
	return binary.BigEndian.AppendUint64(nil, uint64(a.Ino))
}

// local locks a file as a program on the server does.
func (r *rig) local(handle []byte, typ vfs.LockType) error {
	r.Helper()
	f, err := r.fs.Open(r.Context(), fsapi.Root, fsapi.Ino(binary.BigEndian.Uint64(handle)), vfs.OpenRead|vfs.OpenWrite)
	must(r, err)
	defer f.Close()
	return f.SetLock(r.Context(), vfs.Lock{Owner: vfs.LockOwner{Door: "fuse", Owner: 1}, Type: typ, End: 1<<63 - 1, Pid: 77}, false)
}

func (r *rig) answers(fn func(proc uint32, a nlm.TestArgs) (nlm.Stat, bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answer = fn
}

// lockd is the lock manager of the client.
func (r *rig) lockd(_ context.Context, q *oncrpc.Request) rpcmsg.AcceptStat {
	h := heard{proc: q.Procedure}
	r.mu.Lock()
	answer := r.answer
	r.mu.Unlock()
	switch q.Procedure {
	case nlm.ProcGranted, nlm.ProcGrantedMsg:
		h.test = nlm.ReadTest(&q.Args, q.Version)
		h.test.Cookie, h.test.Handle = bytes.Clone(h.test.Cookie), bytes.Clone(h.test.Handle)
		s, answers := answer(q.Procedure, h.test)
		if !answers {
			r.heard <- h
			return rpcmsg.SystemErr
		}
		res := nlm.Res{Cookie: h.test.Cookie, Stat: s}
		if q.Procedure == nlm.ProcGranted {
			q.Results = res.Append(q.Results)
		} else {
			to, c := r.server("udp"), rpcmsg.Call{Program: nlm.Program, Version: q.Version, Procedure: nlm.ProcGrantedRes}
			go func() { _, _ = oncrpc.Call(r.Context(), "udp", to, c, res.Append(nil)) }() // the server may be gone
		}
	case nlm.ProcTestRes:
		h.res = nlm.ReadTestRes(&q.Args, q.Version)
	default:
		h.res.Res = nlm.ReadRes(&q.Args)
	}
	h.res.Cookie = bytes.Clone(h.res.Cookie)
	r.heard <- h
	return rpcmsg.Success
}

// statd is the status monitor of the client.
func (r *rig) statd(_ context.Context, q *oncrpc.Request) rpcmsg.AcceptStat {
	r.heard <- heard{proc: q.Procedure, state: nlm.ReadNotify(&q.Args)}
	return rpcmsg.Success
}

func (r *rig) callProgram(network string, c rpcmsg.Call, args []byte) xdr.Decoder {
	res, err := oncrpc.Call(context.Background(), network, r.server(network), c, args)
	if err != nil {
		r.Errorf("procedure %d: %v", c.Procedure, err)
	}
	return res
}

func (r *rig) call(network string, procedure uint32, args []byte) xdr.Decoder {
	r.Helper()
	return r.callProgram(network, rpcmsg.Call{Program: nlm.Program, Version: nlm.Version4, Procedure: procedure}, args)
}

// of is a lock of the first ten bytes of a file.
func of(handle []byte, svid uint32) nlm.Lock {
	return nlm.Lock{Caller: "ship", Handle: handle, Owner: []byte("me"), Svid: svid, Length: 10}
}

func (r *rig) stat(network string, procedure uint32, args []byte) nlm.Stat {
	r.Helper()
	d := r.call(network, procedure, args)
	s := nlm.ReadRes(&d).Stat
	must(r, d.Err())
	return s
}

func (r *rig) lock(a nlm.LockArgs) nlm.Stat {
	r.Helper()
	return r.stat("tcp", nlm.ProcLock, a.Append(nil, nlm.Version4))
}

func (r *rig) unlock(l nlm.Lock) nlm.Stat {
	r.Helper()
	a := nlm.UnlockArgs{Lock: l}
	return r.stat("tcp", nlm.ProcUnlock, a.Append(nil, nlm.Version4))
}

func (r *rig) want(what string, got, want nlm.Stat) {
	r.Helper()
	if got != want {
		r.Errorf("%s: state %d, want %d", what, got, want)
	}
}
