package bucket

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Identity is the record that identifies a drive.
type Identity = identity.Identity

// recordStore implements ditto.Store for a drive's records. As far as the provider supports it, a write
// succeeds only if the object is unchanged since it was read, so that neither a claim nor a repair overwrites
// another server's claim.
type recordStore struct {
	ctx   context.Context
	store object.Store
	has   object.Capabilities
	read  map[string]object.Condition // for each key read, the condition that it is unchanged
	// outage is that of a write, if any. A repair reports its error only as text.
	outage error
}

func recordsOf(ctx context.Context, s object.Store) (identity.Records, *recordStore) {
	r := &recordStore{ctx: ctx, store: s, read: map[string]object.Condition{}}
	return identity.RecordsIn(r, ".strake"), r
}

func (r *recordStore) Read(key string) ([]byte, error) {
	text, at, err := object.ReadAll(r.ctx, r.store, key, identity.MaxSize, identity.MaxSize)
	switch {
	case errors.Is(err, fsapi.NotExist):
		r.read[key] = object.IfAbsent()
	case errors.Is(err, fsapi.TooBig):
		err = fsapi.Wrap(fsapi.Corrupt, err, "read a record")
	case at.Version != "":
		r.read[key] = object.IfVersion(at.Version)
	}
	return text, err
}

func (r *recordStore) Write(key string, data []byte) error {
	cond := r.read[key]
	if !cond.Absent() && !r.has.IfVersion {
		cond = object.Condition{}
	}
	_, err := object.PutIf(r.ctx, r.store, key, data, cond)
	if fsapi.FailureOf(err) == fsapi.FailureUnavailable {
		r.outage = err
	}
	return err
}

func (r *recordStore) Remove(key string) error { return r.store.Delete(r.ctx, key) }

// ReadIdentity returns the identity of the drive in s, or fsapi.NotExist if s holds no drive.
func ReadIdentity(ctx context.Context, s object.Store) (Identity, error) {
	records, _ := recordsOf(ctx, s)
	return parseIdentity(records.Identity.LoadFirst(), s)
}

func parseIdentity(read ditto.State, s object.Store) (Identity, error) {
	switch {
	case read.Err == nil:
		return identity.Parse(read.Data)
	case ditto.Missing(read.Err):
		return Identity{}, fsapi.Errorf(fsapi.NotExist, "no Strake drive in %s (is it the right bucket and prefix?)", s.Info().URL)
	case errors.Is(read.Err, fsapi.Corrupt):
		return Identity{}, identity.DamageError(s.Info().URL, read.Err)
	}
	return Identity{}, fsapi.Wrap(fsapi.KindOf(read.Err), read.Err, "read drive identity")
}

// groupsPrefix holds the drives of further metadata groups, which may be added before the one around them.
const groupsPrefix = ".strake/groups/"

// Init creates a drive in s by writing its identity. It returns fsapi.Exist if s already holds a drive, and
// fsapi.NotEmpty if it holds other objects.
func Init(ctx context.Context, s object.Store, id Identity) error {
	where := s.Info().URL
	if id.ID == 0 {
		return fsapi.Errorf(fsapi.Invalid, "make drive in %s: id zero is not a drive", where)
	}
	records, _ := recordsOf(ctx, s)
	if old, err := parseIdentity(records.Identity.LoadFirst(), s); err == nil {
		return fsapi.Errorf(fsapi.Exist, "%s is already drive %s", where, old.ID)
	} else if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	found := ""
	err := s.List(ctx, "", "", func(o object.Object) error {
		if strings.HasPrefix(o.Key, object.ProbePrefix) || strings.HasPrefix(o.Key, groupsPrefix) { // a failed attempt leaves the first
			return nil
		}
		found = o.Key
		return io.EOF
	})
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "make drive")
	}
	if found != "" {
		return fsapi.Errorf(fsapi.NotEmpty, "make drive in %s: it holds %q; give an empty bucket or prefix", where, found)
	}
	if err := records.Identity.Write(identity.Append(nil, id)); err != nil {
		if errors.Is(err, fsapi.Precondition) {
			return fsapi.Errorf(fsapi.Exist, "%s was just initialized as a drive by another process", where)
		}
		return fsapi.Wrap(fsapi.KindOf(err), err, "make drive")
	}
	return nil
}

// ReadOwner returns the owner of the drive in s, or fsapi.NotExist if it has none.
func ReadOwner(ctx context.Context, s object.Store) (identity.Owner, error) {
	records, _ := recordsOf(ctx, s)
	return parseOwner(records.Owner.Load(), s)
}

// currentOwner is ReadOwner in one request, for a server that has claimed the bucket.
func currentOwner(ctx context.Context, s object.Store) (identity.Owner, error) {
	records, _ := recordsOf(ctx, s)
	return parseOwner(records.Owner.LoadFirst(), s)
}

func parseOwner(read ditto.State, s object.Store) (identity.Owner, error) {
	switch {
	case read.Err == nil:
		return identity.ParseOwner(read.Data)
	case errors.Is(read.Err, fsapi.Corrupt):
		return identity.Owner{}, fsapi.Wrap(fsapi.Corrupt, read.Err, s.Info().URL)
	}
	return identity.Owner{}, fsapi.Wrap(fsapi.KindOf(read.Err), read.Err, "read the owner of a drive")
}

// CheckRecords implements drive.RecordChecker.
func (d *Drive) CheckRecords(ctx context.Context, repair bool) ([]ditto.Finding, error) {
	if err := d.checkOpen(ctx, "check the records", ""); err != nil || d.opts.ReadOnly || d.late.pending.Load() {
		return nil, err
	}
	records, store := recordsOf(ctx, d.store)
	store.has = d.has
	found, err := records.Check(d.info.ID, d.opts.Owner, repair)
	if err != nil {
		return nil, err
	}
	return d.damage.Report(found), nil
}

// Release removes the owner record of drive id. It changes nothing and returns fsapi.NotExist if s holds no
// drive, or fsapi.Stale if it holds a different one.
func Release(ctx context.Context, s object.Store, id fsapi.DriveID) error {
	found, err := ReadIdentity(ctx, s)
	if err != nil {
		return err
	}
	if found.ID != id {
		return fsapi.Errorf(fsapi.Stale, "%s holds drive %s now, not %s: it was initialized again", s.Info().URL, found.ID, id)
	}
	records, _ := recordsOf(ctx, s)
	if err := records.Owner.Remove(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "release drive")
	}
	return nil
}

func (o *Options) openRequest() identity.OpenRequest {
	return identity.OpenRequest{Owner: o.Owner, Role: o.Role, Where: o.Store.Info().URL, TakeOver: o.TakeOver, ReadOnly: o.ReadOnly, BeforeClaim: o.Claiming}
}

// admit checks that o.Owner may open the bucket, and writes nothing. The returned claim, if not nil, repairs
// the records and writes the owner record. It reads that record back, to detect a concurrent claim even on an
// object store without conditions.
func admit(ctx context.Context, o Options) (claim func(*Drive) error, err error) {
	if o.Owner == nil {
		return nil, nil
	}
	req := o.openRequest()
	records, store := recordsOf(ctx, o.Store)
	owner := records.Owner.Load()
	found, err := parseOwner(owner, o.Store)
	mustClaim, err := req.Admit(ctx, found, err)
	if err != nil || o.ReadOnly {
		return nil, err
	}
	return func(d *Drive) error {
		store.has = d.has
		d.damage.Note(append(records.Identity.Load().Check(true), owner.Check(!mustClaim)...))
		if err := store.outage; err != nil { // or a copy would be missing until the next scrub
			return fsapi.Wrap(fsapi.KindOf(err), err, "repair the records of the drive in "+req.Where)
		}
		if !mustClaim {
			return nil
		}
		text := identity.AppendOwner(nil, *o.Owner)
		if err := store.Write(records.Owner.Name, text); err != nil && !errors.Is(err, fsapi.Precondition) {
			return fsapi.Wrap(fsapi.KindOf(err), err, "claim drive in "+req.Where)
		}
		found, err := currentOwner(ctx, o.Store)
		if err == nil {
			err = req.VerifyOwner(found)
		}
		if err != nil {
			return err
		}
		clear(store.read) // the winner's copy replaces whatever is there
		return records.Owner.WriteSecond(text)
	}, nil
}
