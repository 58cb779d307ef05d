package remote

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/progress"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Node provides connections to a node that serves drives, and reconnects as needed.
type Node interface {
	// Control returns the connection for small messages, or fsapi.NoDevice if the node is unreachable.
	Control(ctx context.Context) (*rpc.Client, error)
	// Bulk returns the connection for data.
	Bulk(ctx context.Context) (*rpc.Client, error)
}

// Options configures Open.
type Options struct {
	Node Node
	Info drive.Info // ID selects the drive
	// Owner is the store that must own the drive; an unowned drive is claimed for it. TakeOver claims it from any
	// owner. BeforeClaim is called before the owner record is written.
	Owner       *identity.Owner
	TakeOver    bool
	BeforeClaim identity.ClaimHook
	// Term returns the leader's current fencing term.
	Term func() Term
	// Reserve and Quota are as in dir.Options.
	Reserve, Quota int64
	// OnUncleanRestart, if set, is called when the node has restarted without detaching the drive cleanly: see
	// drive.CrashTracker.
	OnUncleanRestart func(*Drive)
	// OnReopen, if set, is called whenever the drive was attached again, before any call uses it: its node may have
	// been restored from a backup. It must not block.
	OnReopen func()
}

// Drive is the leader's client for a drive of another node. It reattaches after the node restarts, and retries only
// idempotent calls. Once it is fenced or has lost ownership, every call fails. Safe for concurrent use.
type Drive struct {
	o           Options
	inspectOnly bool          // see Inspect
	attaching   chan struct{} // a mutex for attach, whose wait a context can cancel

	mu           sync.Mutex
	handle       uint64              // from opAttach; guarded by mu
	ownership    *identity.Ownership // nil until the drive was opened; guarded by mu
	uncleanSince time.Time           // see UncleanSince; zero if clean; guarded by mu
	closed       bool                // guarded by mu
	fenced       error               // set once another leader has the drive; guarded by mu
}

var (
	_ drive.Drive         = (*Drive)(nil)
	_ drive.BatchDeleter  = (*Drive)(nil)
	_ drive.CrashTracker  = (*Drive)(nil)
	_ drive.OwnerChecker  = (*Drive)(nil)
	_ drive.RecordChecker = (*Drive)(nil)
)

// Open opens a drive of another node. It returns the errors of dir.Open, fsapi.Fenced, or fsapi.NoDevice if the node is
// unreachable or lacks the drive.
func Open(ctx context.Context, o Options) (*Drive, error) {
	d := &Drive{o: o, attaching: make(chan struct{}, 1)}
	return d, d.attach(ctx, 0)
}

// Inspect returns a read-only drive of another node, whoever owns or uses it. It does no I/O.
func Inspect(n Node, info drive.Info) *Drive {
	return &Drive{o: Options{Node: n, Info: info, Term: func() Term { return Term{} }}, inspectOnly: true}
}

// ReadOwner returns a drive's owner, or fsapi.NotExist if it has none. idle is the time since its user's last call, or
// negative if it is closed or the node does not report it.
func ReadOwner(ctx context.Context, n Node, id fsapi.DriveID) (owner identity.Owner, idle time.Duration, err error) {
	a, err := callNode(ctx, n, opReadOwner, &request{Drive: id})
	if err != nil {
		return owner, -1, err
	}
	if idle = -1; a.Idle != nil {
		idle = *a.Idle
	}
	owner, err = parseOwner(a.Owner)
	return owner, idle, err
}

// Offers lists the drives that a node serves.
func Offers(ctx context.Context, n Node) ([]Offer, error) {
	a, err := callNode(ctx, n, opListDrives, &request{})
	return a.Offers, err
}

// HighestTerm returns the highest term that a drive has seen from any leader.
func HighestTerm(ctx context.Context, n Node, id fsapi.DriveID) (fsapi.Fence, error) {
	a, err := callNode(ctx, n, opHighestTerm, &request{Drive: id})
	return a.Term, err
}

// Release removes a drive's owner record, if owner's store owns the drive.
func Release(ctx context.Context, n Node, id fsapi.DriveID, owner *identity.Owner, where string, t Term) error {
	a, err := callNode(ctx, n, opReadOwner, &request{Drive: id})
	if err != nil {
		return err
	}
	found, err := parseOwner(a.Owner)
	if err == nil {
		err = owner.CheckSameStore(found, identity.Drive, where)
	}
	if err != nil {
		return err
	}
	_, err = callNode(ctx, n, opRelease, &request{Drive: id, Term: t})
	return err
}

// parseOwner parses an owner record from the server. It returns fsapi.NotExist for an empty one.
func parseOwner(text string) (identity.Owner, error) {
	if text == "" {
		return identity.Owner{}, fsapi.Errorf(fsapi.NotExist, "the drive belongs to no store")
	}
	return identity.ParseOwner([]byte(text))
}

// callNode makes a call that needs no handle.
func callNode(ctx context.Context, n Node, op uint16, q *request) (a response, err error) {
	c, err := n.Control(ctx)
	if err != nil {
		return a, err
	}
	a, _, err = roundTrip(ctx, c, op, q, nil, nil)
	return a, mapUnreachable(err)
}

// mapUnreachable gives a lost connection or handle the kind fsapi.NoDevice.
func mapUnreachable(err error) error {
	if errors.Is(err, rpc.ErrBroken) || errors.Is(err, fsapi.BadHandle) {
		return fsapi.Wrap(fsapi.NoDevice, err, "the node became unreachable")
	}
	return err
}

// attach opens the drive on its node, unless another call has already replaced staleHandle. Only the first attach
// claims the drive; later ones require that the store still owns it.
func (d *Drive) attach(ctx context.Context, staleHandle uint64) error {
	select {
	case d.attaching <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-d.attaching }()
	d.mu.Lock()
	handle, ownership := d.handle, d.ownership
	d.mu.Unlock()
	if handle != staleHandle {
		return nil
	}
	owner, found := d.o.Owner, ""
	if ownership != nil {
		if err := ownership.Verify(ctx, 0); err != nil {
			return err
		}
	} else {
		a, err := callNode(ctx, d.o.Node, opReadOwner, &request{Drive: d.o.Info.ID})
		if err != nil {
			return err
		}
		found = a.Owner
		now, err := parseOwner(found)
		o := identity.OpenRequest{Owner: owner, Where: d.o.Info.Where, TakeOver: d.o.TakeOver, BeforeClaim: d.o.BeforeClaim}
		if _, err := o.Admit(ctx, now, err); err != nil {
			return err
		}
	}
	a, err := callNode(ctx, d.o.Node, opAttach, &request{Drive: d.o.Info.ID, Term: d.o.Term(), Attach: &attachParams{
		Owner: string(identity.AppendOwner(nil, *owner)), ExpectedOwner: found, TakeOver: d.o.TakeOver && ownership == nil,
		Name: d.o.Info.Name, Tier: d.o.Info.Tier, Reserve: d.o.Reserve, Quota: d.o.Quota,
	}})
	if err != nil {
		return err
	}
	recorded, err := parseOwner(a.Owner) // a full disk keeps the record from an earlier start of this store
	if err != nil {
		return err
	}
	if ownership != nil && d.o.OnReopen != nil {
		d.o.OnReopen()
	}
	d.recordAttach(a, recorded)
	if ownership != nil && a.UncleanSince != nil && d.o.OnUncleanRestart != nil {
		d.o.OnUncleanRestart(d)
	}
	return nil
}

func (d *Drive) recordAttach(a response, owner identity.Owner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.handle, d.uncleanSince = a.Token, time.Time{}
	if a.UncleanSince != nil {
		d.uncleanSince = *a.UncleanSince
	}
	if d.ownership == nil {
		d.o.Owner = &owner
		d.ownership = identity.NewOwnership(&owner, d.o.Info.Where, time.Now, func(ctx context.Context) (identity.Owner, error) {
			a, err := callNode(ctx, d.o.Node, opReadOwner, &request{Drive: d.o.Info.ID})
			if err != nil {
				return identity.Owner{}, err
			}
			return parseOwner(a.Owner)
		})
	}
}

// driveCall is one call on an attached drive.
type driveCall struct {
	op   uint16
	verb string // for errors
	q    request
	data []byte // to be sent
	into []byte // receives the reply's data
	bulk bool
	// idempotent allows one retry after a lost connection.
	idempotent bool
}

// serverError is an error from the server, which already names drive and blob.
type serverError struct{ error }

// Unwrap returns the underlying error.
func (s serverError) Unwrap() error { return s.error }

// markServerError wraps err unless it arose locally.
func markServerError(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, rpc.ErrBroken) {
		return err
	}
	if k := fsapi.KindOf(err); k == fsapi.Closed || k == fsapi.Interrupted { // its context has ended, not ours
		return fsapi.Errorf(fsapi.NoDevice, "the node is stopping: %v", err)
	}
	return serverError{err}
}

// callWithRetry makes a call, and attaches again if the handle is stale.
func (d *Drive) callWithRetry(ctx context.Context, c driveCall) (a response, n int, err error) {
	for attempt := range 3 {
		handle, err := d.currentHandle(ctx)
		if err == nil {
			a, n, err = d.callOnce(ctx, handle, &c)
		}
		switch {
		case err == nil:
			return a, n, nil
		case errors.Is(err, fsapi.BadHandle) && attempt < 2 && !d.inspectOnly:
			if err = d.attach(ctx, handle); err == nil {
				continue
			}
		case errors.Is(err, rpc.ErrBroken) && c.idempotent && attempt == 0 && ctx.Err() == nil:
			continue
		}
		return a, 0, d.callError(mapUnreachable(err), c.verb, c.q.Name)
	}
	return a, 0, d.callError(errReopen, c.verb, c.q.Name)
}

func (d *Drive) callOnce(ctx context.Context, handle uint64, c *driveCall) (a response, n int, err error) {
	q := c.q
	q.Drive, q.Token, q.IOClass, q.Term = d.o.Info.ID, handle, classOf(ctx), d.o.Term()
	q.Inspect = d.inspectOnly
	connect := d.o.Node.Control
	if c.bulk {
		connect = d.o.Node.Bulk
	}
	cl, err := connect(ctx)
	if err != nil {
		return a, 0, err
	}
	a, n, err = roundTrip(ctx, cl, c.op, &q, c.data, c.into)
	return a, n, markServerError(ctx, err)
}

// currentHandle returns the handle, or an error if the drive is closed, fenced or taken over.
func (d *Drive) currentHandle(ctx context.Context) (uint64, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.closed:
		return 0, fsapi.Errorf(fsapi.Closed, "the drive is closed")
	case d.fenced != nil:
		return 0, d.fenced
	}
	return d.handle, d.ownership.TakeoverError()
}

// callError adds drive and blob to an error, unless the server did. fsapi.Fenced makes the drive fail with
// fsapi.NoDevice from then on.
func (d *Drive) callError(err error, verb, name string) error {
	var fromServer serverError
	if fsapi.KindOf(err) == fsapi.Fenced {
		err = fsapi.Wrap(fsapi.NoDevice, err, "this leader no longer uses the drive")
		d.mu.Lock()
		d.fenced = err
		d.mu.Unlock()
	} else if errors.As(err, &fromServer) && fsapi.KindOf(err) == fsapi.KindOf(fromServer.error) {
		return fromServer.error
	}
	return fsapi.Errorf(fsapi.KindOf(err), "drive %s: %s: %w", d.o.Info.Label(), drive.DescribeCall(verb, name), err)
}

// callOnBlob validates the blob name and makes the call.
func (d *Drive) callOnBlob(ctx context.Context, c driveCall) (response, int, error) {
	if err := drive.CheckName(c.q.Name); err != nil {
		return response{}, 0, fsapi.Wrap(fsapi.Invalid, err, "drive "+d.o.Info.Label()+": "+c.verb)
	}
	return d.callWithRetry(ctx, c)
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.o.Info }

// ReadAt implements drive.Drive. It reads long ranges in parallel pieces, to overlap disk and network.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return readInPieces(ctx, name, off, p, maxTransferBytes, 4, d.readPiece)
}

// readInPieces fills p with concurrent calls of readPiece, for at most size bytes each.
func readInPieces(ctx context.Context, name string, off int64, p []byte, size, parallelism int,
	readPiece func(context.Context, string, int64, []byte) (int, error),
) (int, error) {
	if len(p) <= size {
		return readPiece(ctx, name, off, p)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	slots := make(chan struct{}, parallelism)
	pieces := (len(p) + size - 1) / size
	read, errs := make([]int, pieces), make([]error, pieces)
	var all sync.WaitGroup
	for i := range pieces {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			at := i * size
			read[i], errs[i] = readPiece(ctx, name, off+int64(at), p[at:min(at+size, len(p))])
			progress.Add(ctx, read[i])
			if errs[i] != nil && !errors.Is(errs[i], io.EOF) {
				cancel()
			}
		})
	}
	all.Wait()
	var failed error
	for _, err := range errs { // prefer the cause to the cancellations that followed
		if err != nil && !errors.Is(err, io.EOF) && (failed == nil || errors.Is(failed, fsapi.Interrupted)) {
			failed = err
		}
	}
	if failed != nil {
		return 0, failed
	}
	n := 0
	for i := range pieces {
		if n += read[i]; errs[i] != nil {
			return n, errs[i]
		}
	}
	return n, nil
}

func (d *Drive) readPiece(ctx context.Context, name string, off int64, p []byte) (int, error) {
	_, n, err := d.callOnBlob(ctx, driveCall{op: opRead, verb: "read", q: request{Name: name, Off: off, Size: int64(len(p))}, into: p, bulk: true, idempotent: true})
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	a, _, err := d.callOnBlob(ctx, driveCall{op: opStat, verb: "stat", q: request{Name: name}, idempotent: true})
	if err != nil {
		return drive.Blob{}, err
	}
	return a.singleBlob(name)
}

// List implements drive.Drive.
func (d *Drive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	for more := true; more; {
		a, _, err := d.callWithRetry(ctx, driveCall{op: opListBlobs, verb: "list", q: request{Name: prefix, After: after}, idempotent: true})
		if err != nil {
			return err
		}
		for _, b := range a.Blobs {
			if err := ctx.Err(); err != nil {
				return d.callError(err, "list", prefix)
			}
			if err := fn(b); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			after = b.Name
		}
		more = a.More
	}
	return nil
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	_, _, err := d.callOnBlob(ctx, driveCall{op: opDelete, verb: "delete", q: request{Name: name}})
	return err
}

// DeleteMany implements drive.BatchDeleter.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	_, _, err := d.callWithRetry(ctx, driveCall{op: opDelete, verb: "delete many", q: request{Names: names}, idempotent: true})
	return err
}

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	a, _, err := d.callWithRetry(ctx, driveCall{op: opCapacity, verb: "measure", idempotent: true})
	if err != nil || a.Capacity == nil {
		return drive.Capacity{}, err
	}
	return *a.Capacity, nil
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	if len(data) > drive.MaxReplace {
		return fsapi.Errorf(fsapi.TooBig, "drive %s: replace %s: %d bytes: want at most %d", d.o.Info.Label(), name, len(data), drive.MaxReplace)
	}
	_, _, err := d.callOnBlob(ctx, driveCall{op: opReplace, verb: "replace", q: request{Name: name}, data: data, bulk: true, idempotent: true})
	return err
}

// CheckOwner implements drive.OwnerChecker.
func (d *Drive) CheckOwner(ctx context.Context) error {
	_, _, err := d.callWithRetry(ctx, driveCall{op: opCheckOwner, verb: "read the drive's owner", idempotent: true})
	return err
}

// UncleanSince implements drive.CrashTracker.
func (d *Drive) UncleanSince() (since time.Time, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.uncleanSince, !d.uncleanSince.IsZero()
}

// acknowledgeTimeout bounds AcknowledgeUnclean. Without a reply the drive stays marked dirty, which only costs a verification.
const acknowledgeTimeout = 5 * time.Second

// AcknowledgeUnclean implements drive.CrashTracker.
func (d *Drive) AcknowledgeUnclean() {
	ctx, cancel := context.WithTimeout(context.Background(), acknowledgeTimeout)
	defer cancel()
	_, _, _ = d.callWithRetry(ctx, driveCall{op: opAcknowledgeUnclean, verb: "settle", idempotent: true})
}

// closeTimeout bounds Close. The node closes the drive anyway when it stops.
const closeTimeout = 30 * time.Second

// Close implements drive.Drive.
func (d *Drive) Close() error {
	d.mu.Lock()
	wasClosed, handle := d.closed, d.handle
	taken := d.fenced != nil || d.ownership.TakeoverError() != nil
	d.closed = true
	d.mu.Unlock()
	if wasClosed || handle == 0 || taken {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_, _, err := d.callOnce(ctx, handle, &driveCall{op: opDetach})
	if err == nil || errors.Is(err, fsapi.BadHandle) {
		return nil
	}
	return d.callError(mapUnreachable(err), "close", "")
}

// CheckRecords implements drive.RecordChecker. It covers the drive's term and ServerOptions.CheckNode too. A node of an earlier
// release returns fsapi.NotSupported.
func (d *Drive) CheckRecords(ctx context.Context, repair bool) ([]ditto.Finding, error) {
	if d.inspectOnly {
		return nil, nil
	}
	a, _, err := d.callWithRetry(ctx, driveCall{op: opCheckRecords, verb: "check the records", q: request{Repair: repair}, idempotent: true})
	return a.Findings, err
}
