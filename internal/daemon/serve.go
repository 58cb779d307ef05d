package daemon

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/gateway"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/fuse/mounts"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/webdav"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

// doorGrace is how long each door may wait for running requests at a stop, however long others took.
const doorGrace = 2 * time.Second

// server is an open store with its doors.
type server struct {
	stack *stack
	store *store.Store                // of stack
	cfg   *config.Config              // the local configuration, without the shared settings
	live  *config.Live                // the effective configuration, with the shared settings
	open  atomic.Pointer[store.Store] // store, for goroutines that may run before it is open
	log   *slog.Logger
	term  *agent.Term // nil: no other node can lead

	part *agent.Part // nil: see newStack

	restarting  chan struct{} // closed to stop this server and start another in the node's new role
	restartOnce sync.Once

	mounts        *mounts.Table
	processMounts *agent.Mounts // mounts that outlive this server
	doors         doorSet
	gates         *forward.Gates // the doors' listeners
	audit         *audit.Log     // nil: off
	certs         *certs.Set     // shared by all doors
	cluster       *leader.Server
	leases        *gateway.Leases // of the nodes that serve clients; nil without a term
	dav           *webdav.Door
	commands      *leader.Commands // nil: none are recorded
	rest          *rest.Door
	pages         pages
	first         iam.AccessKey // zero unless this start has created the first user
	ready         atomic.Bool
	served        atomic.Bool // the server has been ready at least once
	ended         atomic.Bool // everything is closed
}

// Serve runs the server until ctx ends, and then stops cleanly: it waits without limit until all writes are
// stored, and logs what it waits for. It prints a banner to out, whose last line starts with "ready".
//
// again receives a value for each further Ctrl-C. If one arrives after the unsaved data has been reported, Serve
// gives up and returns an error that describes the loss. The process must then exit, as nothing has been closed.
func Serve(ctx context.Context, again <-chan struct{}, cfg config.Config, out io.Writer) error {
	log, err := telemetry.NewLogger(os.Stderr, cfg.Log.Level, cfg.Log.Format)
	if err != nil {
		return err
	}
	store.ShareMemory(&cfg)
	store.WarnOfMemory(&cfg, memory.ReadMachine(), log)
	store.WarnOfOpenFiles(osfs.OpenFileLimit(), log)

	defer client.EndRestart(cfg.Data.Dir)
	memory.PaceGC(ctx)
	if cfg.Scale() >= 1 { // not on a small machine: each extra processor keeps its own buffers
		host.AddSpareProcs()
	}
	processMounts := agent.NewMounts(&cfg, log, again)
	return processMounts.During(ctx, func(ctx context.Context) error {
		for {
			node := agent.NewHost(cfg, log, servePart)
			err := serveOnce(ctx, again, cfg, log, out, node.Part(0), processMounts)
			if !errors.Is(err, datadir.ErrRestart) {
				return errors.Join(err, node.Exit())
			}
			if ctx.Err() != nil {
				return nil
			}
		}
	})
}

// servePart implements agent.ServePart.
func servePart(ctx context.Context, cfg config.Config, log *slog.Logger, p *agent.Part) error {
	processMounts := agent.NewMounts(&cfg, log, nil)
	return processMounts.During(ctx, func(ctx context.Context) error {
		return serveOnce(ctx, nil, cfg, log, io.Discard, p, processMounts)
	})
}

// serveOnce runs in the role that the data directory records: as a cluster agent, or as a standalone server.
func serveOnce(ctx context.Context, again <-chan struct{}, cfg config.Config, log *slog.Logger, out io.Writer,
	p *agent.Part, processMounts *agent.Mounts) error {
	dir := datadir.Layout{Path: cfg.Data.Dir}
	if err := dir.FinishCommit(dir.FS()); err != nil { // it may end the role of voter
		return err
	}
	l, err := agent.New(cfg, log, p)
	if err != nil {
		return err
	}
	if l != nil {
		if cfg.Group == 0 {
			l.Doors = func(ctx context.Context) { serveNode(ctx, l) }
		}
		l.Mounts = processMounts
		return l.Run(ctx, again, out, func(ctx context.Context, p *agent.Part) (closed bool, err error) {
			s := newServer(log, p)
			err = s.serve(ctx, again, cfg, out)
			return s.ended.Load(), err
		})
	}
	s := newServer(log, p)
	s.processMounts = processMounts
	err = s.serve(ctx, again, cfg, out)
	if s.ended.Load() {
		defer s.cluster.Close()
	}
	if cfg.Group == 0 && s.ended.Load() { // other groups stop after the doors, which flush writes to them
		if lost := p.Host.Stop(again); lost != nil {
			return lost
		}
	}
	damaged := errors.Is(err, fsapi.Corrupt) || fsapi.IsMediaError(err)
	failedToStart := s.ended.Load() && !s.served.Load()
	if damaged && failedToStart && !cfg.Engine.Shared() {
		return recovery.RepairAtStart(ctx, cfg, log, err)
	}
	return err
}

func newServer(log *slog.Logger, p *agent.Part) *server {
	s := &server{log: log, doors: doorSet{log: log}, part: p, gates: &forward.Gates{Log: log}, restarting: make(chan struct{})}
	s.addDoors()
	if p != nil && p.Term != nil {
		s.term, s.gates, s.doors.tolerant = p.Term, p.Term.Gates, true
	}
	return s
}

// background runs a loop that ends with the store.
func (s *server) background(name string, loop func(context.Context) error) {
	s.store.Run(s.store.Context(), name, loop)
}

// restart stops the server after a delay that lets the current request be answered. Serve then starts again in the
// role that the data directory now records.
func (s *server) restart() {
	s.restartOnce.Do(func() {
		if s.term == nil { // a voter keeps its socket
			client.BeginRestart(s.store.Dir.Path)
		}
		time.AfterFunc(agent.ReplyGrace, func() { close(s.restarting) })
	})
}

// serve calls run under a shutdownWatch, which lets the user abandon a stop that cannot finish.
func (s *server) serve(ctx context.Context, again <-chan struct{}, cfg config.Config, out io.Writer) error {
	stopped := make(chan error, 1)
	go func() {
		err := s.run(ctx, cfg, out)
		s.ended.Store(true)
		stopped <- err
	}()
	return (&shutdownWatch{log: s.log, unsaved: s.logUnsaved, giveUp: s.giveUp}).wait(ctx, stopped, again)
}

// run opens the stack and serves until a stop, a restart or the end of the term. It then shuts down cleanly.
func (s *server) run(ctx context.Context, cfg config.Config, out io.Writer) (err error) {
	mode := datadir.OpenOrCreate
	if cfg.Engine.ReadOnly {
		mode = datadir.OpenFollowing
	}
	if s.stack, err = openStack(ctx, s.part, cfg, s.log, mode, nil); err != nil {
		return err
	}
	s.store, s.cfg, s.live = s.stack.store, &s.stack.store.Config, s.stack.settings.Live
	s.open.Store(s.store)
	if s.ownsProcess() {
		s.stack.part.Host.Start(s.store.Drives.OnNode(""))
	}
	s.stack.nodes.OnStepDown(s.restart)
	s.store.Drives.Guard.OnRestart(s.restart)
	s.mounts = s.newMounts(ctx)
	runCtx, end := context.WithCancel(ctx) // for work that must end before the shutdown
	defer end()
	if err := s.start(runCtx, out); err != nil {
		end()
		return errors.Join(err, s.shutdown(false))
	}
	var over <-chan struct{}
	if s.term != nil {
		over = s.term.Engine.Done()
	}
	select {
	case <-ctx.Done():
		s.log.Info("stopping")
		if s.ownsProcess() {
			sdnotify.Notify("STOPPING=1")
		}
	case <-s.restarting:
		err = datadir.ErrRestart
	case <-over: // clients replay their unsynced writes to the next leader
		s.log.Warn("stepping down as leader")
	}
	end()
	return errors.Join(err, s.shutdown(ctx.Err() != nil))
}

// start starts the loops, opens the doors, and reports readiness.
func (s *server) start(ctx context.Context, out io.Writer) error {
	if err := s.stack.start(ctx); err != nil {
		return err
	}
	s.startOps()
	secret, err := s.firstToken(ctx)
	if err != nil {
		return err
	}
	if s.first, err = s.firstUser(ctx); err != nil {
		return err
	}
	if s.audit, err = s.openAudit(); err != nil {
		return err
	}
	s.background("copies of state files", leader.NewStateFiles(s.stack.nodes).Run)
	s.background("copies of the audit log", leader.AuditLog{Nodes: s.stack.nodes, Log: s.audit}.Run)
	if s.store.Follower == nil {
		if err := s.openSessions(ctx); err != nil {
			return err
		}
	}
	if err := s.startWebDAV(ctx); err != nil {
		return err
	}
	s.newLeases()
	if s.writes() {
		s.commands = leader.OpenCommands(ctx, s.stack.nodes)
	}
	s.certs = s.newCertificates()
	s.mounts.Resume(context.WithoutCancel(ctx)) // a stop must not break the open files
	if err := s.doors.open(ctx, s.live); err != nil {
		return err
	}
	// The check runs in the background, because its lookups block until mounts have reconnected.
	s.background("look at exports", func(ctx context.Context) error { s.warnOfExports(ctx, s.live.Now()); return nil })
	if s.writes() && s.live.Now().Group == 0 {
		s.background("mark exports", s.markExports)
		s.background("repair owners", func(ctx context.Context) error { return s.store.Volumes.RunOwnerRepair(ctx, s.live.Now, s.store.Users) })
	}
	s.ready.Store(true)
	s.served.Store(true)
	client.EndRestart(s.store.Dir.Path)
	if s.writes() {
		s.store.Run(ctx, "autopilot", s.clusterAdmin().RunAutopilot)
		if err := recovery.RecordMount(ctx, s.store.Meta, &s.cfg.Fuse); err != nil {
			s.log.Warn("cannot record the mount for 'strake recover'", "err", err)
		}
	}
	if err := s.startNotices(ctx); err != nil {
		return err
	}
	if s.ownsProcess() {
		s.feedWatchdog(ctx)
		memory.ReleaseProgram()
	}
	if err := s.announce(out, secret); err != nil {
		s.log.Warn("nobody reads what the server prints", "err", err)
	}
	if s.ownsProcess() {
		sdnotify.Notify("READY=1")
	}
	return nil
}

// ownsProcess reports whether this is the top-level server: that of group 0, and not run by a cluster agent.
func (s *server) ownsProcess() bool { return s.term == nil && s.cfg.Group == 0 }

// writes reports whether the server may change its store.
func (s *server) writes() bool {
	g := s.store.Drives.Guard
	return s.store.Follower == nil && !g.ReadOnly() && g.Hold() == nil
}

// openAudit opens the audit log. It returns nil if auditing is off.
func (s *server) openAudit() (*audit.Log, error) {
	c := &s.cfg.Users
	if c.Audit == "off" {
		return nil, nil // a nil log discards events
	}
	if u := s.stack.uplink; u != nil {
		return audit.Forwarding(audit.Options{Clock: s.store.Clock}, u.Audit), nil
	}
	return audit.Open(audit.Options{FS: s.store.FS, Path: s.store.Dir.Audit(), All: c.Audit == "all", Clock: s.store.Clock, Log: s.log})
}

// firstToken makes the administrator's token at the first start. It is
// kept in a file that only the owner can read.
func (s *server) firstToken(ctx context.Context) (string, error) {
	if !s.store.Tokens.Empty() || s.store.Follower != nil {
		return "", nil
	}
	t, err := s.store.Tokens.Create(ctx, api.TokenCreate{Name: "first", Role: "admin"})
	if err != nil {
		return "", err
	}
	if err := osfs.ReplaceFile(s.store.FS, s.store.Dir.Token(), []byte(t.Secret+"\n"), 0o600); err != nil {
		return "", fsapi.Wrap(fsapi.IO, err, "write the first token")
	}
	return t.Secret, s.store.Meta.Sync(ctx)
}

// mayServe is the readiness check for load balancers. Unlike isReady, it also fails while changes are refused, or
// while a door or another metadata group is not ready.
func (s *server) mayServe() error {
	if err := s.storeServes(); err != nil || s.cfg.Group != 0 {
		return err
	}
	return cmp.Or(s.live.Trouble(), s.stack.part.Host.Ready(), s.stack.groups.Ready())
}

// storeServes checks that the server is ready, and that its metadata is writable and undamaged.
func (s *server) storeServes() error {
	if err := s.isReady(); err != nil {
		return err
	}
	switch st := s.store.Engine.Stats(); {
	case st.Failure != nil:
		return fsapi.Errorf(fsapi.Closed, "changes are refused until the log of the metadata can be written: %w", st.Failure)
	case st.Damage != nil:
		return fsapi.Errorf(fsapi.Closed, "the metadata is damaged, and some files cannot be read: %w", st.Damage)
	}
	return nil
}

func (s *server) isReady() error {
	if !s.ready.Load() {
		return errors.New("starting or stopping")
	}
	if err := s.store.Fenced(); err != nil {
		return fsapi.Errorf(fsapi.Fenced, "this server writes no more: %w", err)
	}
	return s.mounts.Check()
}

// feedWatchdog sends keep-alives to the service manager as long as the metadata engine, the doors and the HTTP
// server respond. The probes detect only hangs: none waits for a drive or a client, and their errors are ignored.
func (s *server) feedWatchdog(ctx context.Context) {
	own := client.Dial("", "", s.store.Dir.Path)
	sdnotify.FeedWatchdog(ctx, s.log, func(ctx context.Context) {
		_ = s.store.Engine.View(ctx, func(r kv.Reader) error {
			_, _, err := r.Get([]byte{0})
			return err
		})
		s.doorHealth().States()
		own.Ping(ctx)
	})
}

// CloseInherited closes the files that this process has from its parent in the mounts of a data directory. Call it before Serve,
// and before any child is started: see keeper.CloseInherited.
func CloseInherited(dataDir string) { mounttab.In(dataDir).CloseInherited() }
