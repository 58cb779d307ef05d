package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/kit"
	"github.com/strakefs/strake/internal/store/readonly"
)

// SourceRequest holds the arguments of OpenSource. At least one of Kit, Drives, History and the drives
// and bucket of Config says where the store is.
type SourceRequest struct {
	// Config gives passwords, keys, further drives, and the bucket that holds the whole store. Its data
	// directory is not used.
	Config config.Config
	Kit    io.Reader       // may be nil
	Drives []string        // absolute paths and URLs of drives, which must be there
	Keys   *api.BucketKeys // of buckets, tried first; may be nil
	// History is the drive or metadata backup whose keyring and metadata are read; "": the newest of all drives.
	History string
	// NoSearch leaves out the drives that only the kit, Config, the metadata or the mount table lead to.
	NoSearch bool
	// Ask prompts for the password if nothing else opens the keyring; nil: there is no terminal.
	Ask func() ([]byte, error)
	// Scratch is a private directory. It gets a copy of the metadata that only this process can decrypt.
	Scratch string
	// Notify shows a progress message to the user.
	Notify func(text string)
	// Progress gets the bytes of metadata that were read. Its error ends the opening.
	Progress func(bytes int64) error
}

// Source is one metadata group, open for reading without a server or a data directory. It writes to no
// drive or bucket, so a server may be running. Its methods are not safe for concurrent use.
type Source struct {
	Store   identity.StoreID
	Meta    *meta.Store // never changes
	Keys    *keyring.Keyring
	Drives  readonly.Drives
	Missing []meta.DriveRecord // on record, but not among Drives
	AsOf    time.Time          // of the last change in Meta
	// Truncated says why later changes may be missing from Meta; "": none are.
	Truncated string

	req      SourceRequest
	finder   *finder
	engine   kit.Place // the bucket or TiKV cluster with the metadata; zero: the drives have it
	keks     []keyring.KEK
	history  drive.Drive // nil without SourceRequest.History
	scratch  readonly.Scratch
	restored readonly.Restored // from the copies on drives
	damaged  []string          // the copies that the last restore could not use
	loaded   []io.Closer       // what Meta and Keys need, in the order of opening

	follower  *bucket.Follower // of the engine, while inBucket
	engineErr error            // why the copies on the drives are read instead of the engine; nil: they are not
}

// OpenSource finds the drives of a store as a recovery does, and opens the keyring and the metadata of
// its first group. The caller closes it. fsapi.NotExist: no drive or no metadata was found.
// fsapi.Unauthorized: nothing opens the keyring.
func OpenSource(ctx context.Context, req SourceRequest) (*Source, error) {
	req.Config.Data.Dir = req.Scratch
	ask := req.Ask
	if ask == nil {
		ask = func() ([]byte, error) { return nil, fsapi.Errorf(fsapi.Unauthorized, "no password was given") }
	}
	n := datadir.New(req.Config, slog.New(slog.DiscardHandler))
	n.PasswordPrompt = keyring.Prompted(ask)
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return nil, err
	}
	k := &kit.Kit{}
	if req.Kit != nil {
		if k, _, err = ReadKit(req.Kit); err != nil {
			return nil, err
		}
		keks = slices.Insert(keks, 0, k.Key.KEK())
	}
	if req.Config.Engine.Shared() {
		k.Engine.Where = req.Config.Engine.URL
	}
	for _, d := range req.Config.Drives {
		if !req.NoSearch {
			k.Drives = append(k.Drives, kit.Place{Name: d.Name, Where: d.Path})
		}
	}
	f := newFinder(n.FS)
	f.store, f.given, f.hints = k.Store, req.Keys, k.Drives
	return openSource(ctx, &Source{req: req, keks: keks, finder: f, engine: k.Engine}, nil)
}

// Group opens a further metadata group with the keys that opened s. placeIn maps the path or URL of a
// drive to that of the group's drive inside it.
func (s *Source) Group(ctx context.Context, number uint32, placeIn func(where string) (string, error)) (_ *Source, err error) {
	req, f := s.req, newFinder(s.finder.fs)
	f.given, f.parent = req.Keys, s.finder
	req.Config.Group, req.Drives = number, nil
	if req.History != "" {
		if req.History, err = placeIn(req.History); err != nil {
			return nil, err
		}
	}
	var likely []string
	for _, seen := range s.finder.found {
		where, err := placeIn(seen.where)
		if err != nil {
			return nil, err
		}
		likely = append(likely, where)
	}
	return openSource(ctx, &Source{req: req, keks: append([]keyring.KEK{s.Keys.Master().KEK()}, s.keks...), finder: f}, likely)
}

// scratchSpare is the disk space, in bytes, that the scratch copy of the metadata must leave free.
const scratchSpare = 256 << 20

// openSource opens one group. likely are places at which it may have a drive.
func openSource(ctx context.Context, s *Source, likely []string) (*Source, error) {
	s.scratch = readonly.Scratch{
		FS: readonly.Ephemeral(osfs.OS{}), Dir: filepath.Join(s.req.Scratch, fmt.Sprint(s.req.Config.Group)),
		Spare: scratchSpare, User: "this command", Log: slog.New(slog.DiscardHandler),
	}
	err := s.open(ctx, likely)
	for _, p := range s.damaged {
		s.req.Notify("metadata copies: " + p)
	}
	if err != nil {
		return nil, errors.Join(cmp.Or(ctx.Err(), err), s.Close())
	}
	return s, nil
}

func (s *Source) open(ctx context.Context, likely []string) error {
	if err := s.locate(ctx, likely); err != nil {
		return err
	}
	for stale := s.Meta == nil; ; {
		if stale {
			if err := s.load(ctx); err != nil {
				return err
			}
		}
		recs, err := s.Meta.Drives(ctx)
		if err != nil {
			return err
		}
		more := !s.req.NoSearch && s.finder.follow(ctx, recs, s.Keys.StoreKey(), true)
		s.finder.announce(s.req.Notify)
		s.Missing = s.finder.missing(recs)
		if stale = s.leaveDamagedBucket(ctx) || more && s.outdated(ctx); !stale {
			break
		}
	}
	if s.engineErr != nil {
		s.req.Notify("the copy of the metadata on the drives is read, which may lack the last changes: " + problem.OneLine(s.engineErr))
	}
	s.Drives = readonly.Drives{}
	for _, d := range s.finder.drives() {
		s.Drives[d.Info().ID] = readonly.Drive(d, nil)
	}
	for _, rec := range s.Missing {
		s.req.Notify("drive " + s.finder.notFound(rec))
	}
	return cmp.Or(s.makeComplete(ctx), ctx.Err())
}

// Places returns the paths and URLs that are read.
func (s *Source) Places() []string {
	return slices.DeleteFunc(append(s.finder.places(), s.req.History, s.engine.Where), func(where string) bool { return where == "" })
}

// Close closes the drives, wipes the keys and removes the copy of the metadata.
func (s *Source) Close() error { return errors.Join(s.unload(), s.finder.close()) }

func closeInReverse(list *[]io.Closer) (err error) {
	for _, c := range slices.Backward(*list) {
		err = errors.Join(err, c.Close())
	}
	*list = nil
	return err
}
