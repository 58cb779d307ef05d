package transfer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/exclude"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Source is a tree to copy, and its location in the destination.
type Source struct {
	Tree Tree
	Into string // a name in the destination; "" is the destination itself
}

// Root returns the top directory of a source, or fsapi.NotExist or fsapi.NotDir.
func (s *Source) Root(ctx context.Context) (*Entry, error) {
	e, err := s.Tree.Stat(ctx, "")
	if err == nil && !e.isDir() {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a directory: name one, with what it holds", s.Tree)
	}
	return e, err
}

// Options configures a Run. Sources and Dest must be set.
type Options struct {
	Sources []Source
	Dest    Tree

	// Delete removes the destination's names that no source has. With a Journal it removes only those that an
	// earlier run imported, and whose content has not changed since.
	Delete   bool
	Checksum bool          // content is compared, not size and time
	DryRun   bool          // nothing is changed
	Exclude  *exclude.List // by path in the destination: neither copied, compared nor deleted; may be nil
	Workers  int           // default: 8
	Journal  *Journal      // may be nil

	Update bool // leave regular files alone that are newer than their source
	Backup bool // rename an edit instead of replacing it, unless a trash keeps it (see edits.go)
	// LastRun is when the previous run ended, or zero. Without a Journal, a file that has changed since is an edit.
	LastRun time.Time

	// OnChange is called for each action, including those that a DryRun skips. Calls are serialized. May be nil.
	OnChange func(action, path string)
}

// Counts holds the progress of a Run.
type Counts struct {
	Files, Bytes            atomic.Int64 // copied
	Dirs, Links, Other      atomic.Int64 // created: directories; additional hard links; symlinks and special files
	Attrs                   atomic.Int64 // files that only needed their attributes updated
	Same, SameBytes         atomic.Int64 // already up to date
	Deleted                 atomic.Int64 // a directory and its contents count as one
	Excluded                atomic.Int64 // likewise
	Verified, VerifiedBytes atomic.Int64
	Failed                  atomic.Int64 // could not be copied, or failed verification
}

// Failure is a path that could not be copied, or that failed verification.
type Failure struct {
	Path string
	Err  error
}

// maxFailures bounds the list of failures. Further ones are only counted.
const maxFailures = 1000

// Difference is one way in which a path of the destination differs from its source.
type Difference struct {
	Path string
	Kind Kind
}

// Run holds the state of a Copy, a Verify, or a Copy followed by a Verify. Its Counts may be read while they
// run.
type Run struct {
	Counts
	o    Options
	can  Capabilities // of the destination
	temp string       // prefix of this run's temporary names

	walkers, workers chan struct{} // semaphores that bound the goroutines
	running          sync.WaitGroup
	abort            context.CancelCauseFunc // ends the present Copy or Verify

	mu          sync.Mutex
	failures    []Failure           // guarded by mu
	failed      map[uint64]struct{} // path hashes of all failures, even beyond maxFailures; guarded by mu
	differences []Difference        // guarded by mu
	edits       Edits               // guarded by mu
	losses      map[string]Loss     // by What; guarded by mu
}

// New prepares a copy. It fails if the copy would go into itself.
func New(ctx context.Context, o Options) (*Run, error) {
	if len(o.Sources) == 0 || o.Dest == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "a copy needs a source and a destination")
	}
	if o.Workers <= 0 {
		o.Workers = 8
	}
	// Sources that go into the destination's root come last, so that its mtime is set after the others are
	// created.
	o.Sources = slices.SortedStableFunc(slices.Values(o.Sources), func(a, b Source) int {
		return min(len(b.Into), 1) - min(len(a.Into), 1)
	})
	r := &Run{
		o: o, temp: tempPrefix + rand.Text()[:tempIDLen/2], losses: map[string]Loss{}, failed: map[uint64]struct{}{},
		walkers: make(chan struct{}, o.Workers-1), workers: make(chan struct{}, o.Workers),
	}
	for _, s := range o.Sources {
		if err := r.checkOverlap(ctx, s); err != nil {
			return nil, err
		}
	}
	r.can = o.Dest.Capabilities(ctx)
	return r, nil
}

// checkOverlap rejects a source that contains the destination, because the copy would never end. It also rejects
// a source inside the destination that Delete would remove. Either tree may be a mount of the other, so it
// compares fingerprints instead of paths.
func (r *Run) checkOverlap(ctx context.Context, s Source) error {
	src, err := s.Tree.Ancestors(ctx)
	if err != nil {
		return err
	}
	dest, err := r.o.Dest.Ancestors(ctx)
	switch {
	case r.o.DryRun && absent(err):
		return nil
	case err != nil:
		return err
	case slices.Contains(dest, src[0]):
		return fsapi.Errorf(fsapi.Invalid, "%s is the same directory as %s, or holds it: it cannot be copied into itself", s.Tree, r.o.Dest)
	case r.o.Delete && r.o.Journal == nil && slices.Contains(src, dest[0]):
		return fsapi.Errorf(fsapi.Invalid, "%s is inside %s: with --delete it would be deleted from there", s.Tree, r.o.Dest)
	}
	if s.Into == "" {
		return nil
	}
	// Every file would be compared with itself, and the verdict would be that the source can be erased.
	if to, err := r.o.Dest.Stat(ctx, s.Into); err == nil && src[0] == to.fingerprint() {
		return fsapi.Errorf(fsapi.Invalid, "%s is the same directory as %s: it cannot be copied into itself", s.Tree, r.destPath(s.Into))
	}
	return nil
}

func absent(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) }

func (r *Run) destPath(p string) string { return path.Join(r.o.Dest.String(), p) }

// rootOf pairs the top directory of a source with its counterpart in the destination.
func (r *Run) rootOf(ctx context.Context, s *Source) (*dirPair, error) {
	e, err := s.Root(ctx)
	if err != nil {
		return nil, err
	}
	old, err := r.o.Dest.Stat(ctx, s.Into)
	switch {
	case absent(err):
		old = nil
	case err != nil:
		return nil, err
	case !old.isDir():
		return nil, fsapi.Errorf(fsapi.NotDir, "%s is not a directory", r.destPath(s.Into))
	}
	return &dirPair{src: s, to: s.Into, entry: e, old: old}, nil
}

// Failures returns the first 1,000 failures. Counts.Failed has the total.
func (r *Run) Failures() []Failure {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.failures)
}

// fail records the first failure of a path, and ignores a nil error. An error that affects every file aborts the
// run.
func (r *Run) fail(ctx context.Context, p string, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	if errors.Is(err, client.ErrNoServer) || r.can.ReadOnly && errors.Is(err, syscall.EROFS) { // all other files would fail too
		r.abort(err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	key := sumOf(p).path
	if _, again := r.failed[key]; again {
		return
	}
	r.failed[key] = struct{}{}
	r.Failed.Add(1)
	if len(r.failures) < maxFailures {
		r.failures = append(r.failures, Failure{cmp.Or(p, "."), err})
	}
}

// Differences returns, in order of path, all that Verify found. After Copy alone, they are the names that only the
// destination has, if there is a Journal.
func (r *Run) Differences() []Difference {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortFunc(r.differences, func(a, b Difference) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Kind, b.Kind)) })
	r.differences = slices.Compact(r.differences) // sources may share a directory
	return slices.Clone(r.differences)
}

func (r *Run) recordDifference(p string, k Kind) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.differences = append(r.differences, Difference{cmp.Or(p, "."), k})
}

func (r *Run) announce(action, p string) {
	if r.o.OnChange != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.o.OnChange(action, p)
	}
}
