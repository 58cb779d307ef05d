package health

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/ops/notice"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// pollInterval is the interval at which problems and jobs are polled.
const pollInterval = 5 * time.Second

// Bounds of a list of notices.
const (
	noticesPage    = 100
	noticesPageMax = 1000
)

// openNotices selects the notices whose problem persists.
var openNotices = notice.Filter{Open: true}

// Endpoints returns the routes of notices.
func (n *Notices) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ListNotices, rest.RoleRead, n.List),
		rest.JSON(apiv1.TestNotices, rest.RoleAdmin, n.test),
		rest.JSON(apiv1.SetupAlerts, rest.RoleAdmin, n.addReceiver),
	}
}

// List returns the notices that req selects.
func (n *Notices) List(_ context.Context, req api.NoticesReq) (api.Notices, error) {
	out := api.Notices{Notices: []api.Notice{}}
	req.Limit = cmp.Or(req.Limit, noticesPage)
	if req.Limit < 0 || req.Limit > noticesPageMax {
		return out, fsapi.Errorf(fsapi.Invalid, "limit %d: want 1 to %d", req.Limit, noticesPageMax)
	}
	var since time.Time
	if req.Since != "" {
		var err error
		if since, err = units.ParseMoment(req.Since, time.Local); err != nil {
			return out, fsapi.Errorf(fsapi.Invalid, "since: %w", err)
		}
	}
	current := n.started.Load()
	if current == nil {
		return out, nil // the server has just started
	}
	for _, x := range current.entries.List(notice.Filter{Since: since, Open: req.OnlyActive, Limit: req.Limit}) {
		out.Notices = append(out.Notices, api.Notice{
			ID: x.ID, Time: x.Began(), Kind: x.Kind, Level: string(x.Level), Subject: x.Subject, Text: x.Text, Remedy: x.Todo,
			Ended: admin.OptionalTime(x.Ended), IsCondition: x.Lasts,
		})
	}
	return out, nil
}

func (n *Notices) test(ctx context.Context, _ api.Empty) (api.NoticeTest, error) {
	out := api.NoticeTest{Receivers: []api.NoticeReceiver{}}
	current := n.started.Load()
	if current == nil {
		return out, fsapi.Errorf(fsapi.Busy, "the server has just started: try again")
	}
	notifier, err := current.currentNotifier()
	if err != nil {
		return out, err
	}
	list, err := notifier.Test(ctx)
	for _, o := range list {
		r := api.NoticeReceiver{Name: o.Receiver}
		if o.Err != nil {
			r.Error = o.Err.Error()
		}
		out.Receivers = append(out.Receivers, r)
	}
	return out, err
}

// Notices turns problems and events into notices, and sends them to the configured receivers.
// The zero value is ready for use and has none until Start. It is safe for concurrent use.
type Notices struct{ started atomic.Pointer[noticeLog] }

// noticeLog is the log of notices and its sender.
type noticeLog struct {
	entries *notice.Log
	watcher *watcher
	dataDir string
	o       NoticeOptions
	ctx     context.Context // of the notifiers
	adding  sync.Mutex      // held while a receiver is added

	mu       sync.Mutex
	notifier *notice.Notifier // nil: [notify] was never usable; guarded by mu
	settings config.Notify    // the settings from which notifier was built; guarded by mu
	stop     func()           // ends notifier, and waits for it; guarded by mu
	failed   error            // why the current [notify] could not be applied; guarded by mu
}

// currentNotifier returns the notifier for the current [notify] settings, and replaces the running one if they
// have changed. If they are invalid, it returns an error and the previous notifier keeps running.
func (l *noticeLog) currentNotifier() (*notice.Notifier, error) {
	if o := &l.o; o.Uplink != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "group %d sends no notices itself: ask the node's server", o.Node.Config.Group)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c, node := &l.o.Settings.Now().Notify, l.o.Node
	if l.failed = nil; l.notifier != nil && (reflect.DeepEqual(&l.settings, c) || l.ctx.Err() != nil) {
		return l.notifier, nil
	}
	receivers, err := noticeReceivers(c)
	if err != nil {
		l.failed = err
		return nil, err
	}
	if l.stop != nil {
		l.stop()
	}
	notifier := notice.NewNotifier(notice.NotifierOptions{
		Notices: l.entries, Receivers: receivers, Server: serverName(c), After: c.After, Repeat: c.Repeat, Clock: node.Clock, Log: node.Log,
		Heartbeat: notice.Heartbeat{URL: c.Heartbeat, Interval: c.HeartbeatInterval},
	})
	ctx, cancel := context.WithCancel(l.ctx)
	ended := make(chan struct{})
	l.notifier, l.settings, l.stop = notifier, *c, func() { cancel(); <-ended }
	l.o.Run(ctx, "notice delivery", func(ctx context.Context) error { defer close(ended); return notifier.Run(ctx) })
	return notifier, nil
}

// alive lets the heartbeat go on.
func (l *noticeLog) alive() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.notifier != nil {
		l.notifier.Alive()
	}
}

// serverName returns the name of this server in alerts.
func serverName(c *config.Notify) string {
	host, _ := os.Hostname()
	return cmp.Or(c.Name, host, "strake")
}

// failing returns why messages do not arrive, by receiver.
func (l *noticeLog) failing() map[string]error {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[string]error{}
	if l.notifier != nil {
		maps.Copy(out, l.notifier.Failing())
	}
	if l.failed != nil {
		out["the receivers of [notify]"] = l.failed
	}
	return out
}

// NoticeOptions lists the sources that Notices polls.
type NoticeOptions struct {
	Node     *datadir.Node // the log is closed with it
	Name     string        // of this node; "": it is in no cluster
	Settings *config.Live
	Drives   *drives.Table
	Upkeep   *upkeep.Upkeep
	Backups  *backup.Manager
	Jobs     *admin.Jobs
	Uplink   *Uplink // gets the events of a further group, whose log has only its conditions, in memory
	Failover bool    // this is a leader of voters, which must start despite a bad receiver

	ChangeSettings func(context.Context, api.SettingsChange) (api.SettingsChanged, error)       // the shared ones
	Problems       func(context.Context) (found []problem.Problem, unknown []string, err error) // Checker.ForNotices
	Certificates   func() map[string]*x509.Certificate
	Run            func(ctx context.Context, name string, loop func(context.Context) error) // starts a background loop
}

// Start opens the log and watches until ctx ends. It fails with fsapi.Invalid for a bad receiver in the
// server's own configuration, except with Failover. Otherwise a bad one is a problem.
func (n *Notices) Start(ctx context.Context, o NoticeOptions) error {
	node := o.Node
	if _, err := noticeReceivers(&node.Config.Notify); err != nil && !o.Failover {
		return err
	}
	path := node.Dir.Notices()
	if o.Uplink != nil {
		path = ""
	}
	entries := notice.Open(notice.Options{FS: node.FS, Path: path, Node: o.Name, Clock: node.Clock, Log: node.Log})
	node.OnClose(func() error { _ = entries.Close(); return nil }) // which logs it: a stop does not fail for it
	current := &noticeLog{entries: entries, dataDir: node.Dir.Path, o: o, ctx: ctx}
	_, _ = current.currentNotifier() // Problems reports the error
	if o.Uplink == nil {
		noteStart(entries, entries.Killed())
	}
	current.watcher = &watcher{o: o, entries: entries, log: current}
	n.started.Store(current)
	o.Run(ctx, "notices", current.watcher.run)
	return nil
}

// Poll records the current problems and events now, without waiting for the next poll. It does nothing before Start.
func (n *Notices) Poll(ctx context.Context) {
	if current := n.started.Load(); current != nil {
		current.watcher.poll(ctx)
		if u := current.o.Uplink; u != nil {
			_ = u.flush(ctx) // it goes on in the background
		}
	}
}

// noteStart records the server's start, and an unclean stop before it. Repeated starts, as by a
// service manager, merge into one notice.
func noteStart(entries *notice.Log, killed bool) {
	if killed {
		const where = "it was killed, or the machine lost power. What was synced is there."
		entries.Add(problem.Fact{
			Kind: "server_killed", Level: problem.Warning, Text: "The server did not shut down cleanly: " + where,
			Todo: "If that was not intended, the earlier log may say why: 'journalctl -u strake'.",
		}, func(times int) string {
			return fmt.Sprintf("The server did not shut down cleanly %d times: %s", times, where)
		})
	}
	entries.Add(problem.Fact{Kind: "server_started", Level: problem.Info, Text: "The server has started: Strake " + api.Version() + "."},
		func(times int) string {
			return fmt.Sprintf("The server has started %d times, last as Strake %s.", times, api.Version())
		})
}

// noticeReceivers builds the configured receivers.
func noticeReceivers(c *config.Notify) (list []notice.Receiver, err error) {
	if e := &c.Email; len(e.To) > 0 {
		mail, err := notice.NewEmail(notice.EmailOptions{
			To: e.To, From: e.From, Server: e.Server, User: e.User, Password: e.Password, PasswordFile: e.PasswordFile, CAFile: e.CAFile,
		})
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "notify.email: %w", err)
		}
		list = append(list, notice.Receiver{Name: "e-mail", Level: problem.Level(cmp.Or(e.Level, c.Level)), Sender: mail})
	}
	for _, w := range c.Webhooks {
		hook, err := notice.NewWebhook(w.URL, w.Format, w.TokenFile, w.CAFile)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "notify.webhook %s: %w", w.Name, err)
		}
		list = append(list, notice.Receiver{Name: w.Name, Level: problem.Level(cmp.Or(w.Level, c.Level)), Sender: hook})
	}
	return list, nil
}

// Problems reports the receivers that notices do not reach.
func (n *Notices) Problems() (out []problem.Problem) {
	current := n.started.Load()
	if current == nil {
		return nil
	}
	failing := current.failing()
	for _, name := range slices.Sorted(maps.Keys(failing)) {
		out = append(out, problem.New("notices_undelivered", problem.Warning, name, "notices do not reach %s: %v", name, failing[name]).
			WithAdvice("Correct [notify] in the configuration, or see that the service answers. 'strake notice test' tries it."))
	}
	return out
}

// add records an event as notice.Log.Add does. A further group sends it to group 0 instead.
func (l *noticeLog) add(f problem.Fact, many func(times int) string) {
	if u := l.o.Uplink; u != nil {
		u.queue(func(q *groupEvents) { q.Notices = append(q.Notices, f) })
		return
	}
	l.entries.Add(f, many)
}

const kindCopyRepaired = "copy_repaired"

// Repaired notes that damage on a drive was repaired, or in the metadata if drive is "". It does no I/O.
func (n *Notices) Repaired(drive string) {
	current := n.started.Load()
	switch {
	case current == nil:
	case drive == "":
		current.add(problem.Fact{
			Kind: "metadata_repaired", Level: problem.Warning,
			Text: "The metadata in " + current.dataDir + " was damaged. Strake has repaired it from its copies, and nothing is lost.",
			Todo: "Check the disk and the memory of this machine.",
		}, nil)
	default:
		current.add(problem.Fact{
			Kind: kindCopyRepaired, Level: problem.Warning, Subject: drive,
			Text: "Drive " + drive + " had a damaged or missing copy. Strake has repaired it from another one.",
			Todo: "Nothing now. A drive that does this often should be replaced.",
		}, func(times int) string {
			return fmt.Sprintf("Drive %s had %d damaged or missing copies. Strake has repaired them from others.", drive, times)
		})
	}
}

// watcher polls problems, jobs and certificates, and records them in the notice log.
type watcher struct {
	o       NoticeOptions
	entries *notice.Log
	log     *noticeLog

	mu      sync.Mutex // held by poll; guards all below
	jobs    jobWatch
	failing bool // the last poll failed

	certificates map[string]*x509.Certificate // at the last poll
}

func (w *watcher) run(ctx context.Context) error {
	for {
		_, _ = w.log.currentNotifier() // poll finds the error among the problems
		w.poll(ctx)
		if clock.Sleep(ctx, w.o.Node.Clock, pollInterval) != nil {
			return nil
		}
	}
}

// poll records the current problems and the events since the last poll, and saves the log.
func (w *watcher) poll(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { _ = w.entries.Save() }() // which logs a failure; the next poll tries again
	w.o.Backups.UpdateAges()
	found, unknown, err := w.o.Problems(drive.Background(ctx))
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		if !w.failing {
			w.o.Node.Log.Warn("cannot check for problems; retrying", "err", err)
		}
		w.failing = true
		return
	}
	w.failing = false
	found = slices.DeleteFunc(found, func(p problem.Problem) bool { return p.Kind == kindStarting })
	facts := make([]problem.Fact, 0, len(found))
	for _, p := range found {
		facts = append(facts, p.Fact)
	}
	// Problems with a subject go first: they usually cause the general ones.
	slices.SortStableFunc(facts, func(a, b problem.Fact) int { return cmp.Compare(len(b.Subject), 0) - cmp.Compare(len(a.Subject), 0) })
	w.entries.SetActive(facts, unknown...)
	w.jobs.poll(ctx, w)
	w.renewed()
	w.log.alive()
}

// renewed announces the certificates that were replaced since the last poll.
func (w *watcher) renewed() {
	now := w.o.Certificates()
	for name, c := range now {
		if was := w.certificates[name]; was != nil && !was.NotAfter.Equal(c.NotAfter) {
			w.entries.Add(problem.Fact{
				Kind: "certificate_renewed", Level: problem.Info, Subject: name,
				Text: "The certificate of " + name + " was renewed. It is valid until " + c.NotAfter.Format("2006-01-02") + ".",
			}, nil)
		}
	}
	w.certificates = now
}

// Samples counts the open notices by kind and level.
func (n *Notices) Samples() (list []telemetry.Sample) {
	current := n.started.Load()
	if current == nil {
		return nil
	}
	type key struct{ kind, level string }
	count := map[key]int{}
	for _, x := range current.entries.List(openNotices) {
		count[key{x.Kind, string(x.Level)}]++
	}
	for k, v := range count {
		list = append(list, telemetry.Gauge("problems",
			"What needs attention now, by kind: 'strake notice list --open' describes them.", v, "kind", k.kind, "level", k.level))
	}
	return list
}
