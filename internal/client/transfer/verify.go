package transfer

import (
	"context"
	"net/http"
	"os"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
)

// verifier is the visitor that compares the destination with the sources, and changes nothing.
type verifier struct {
	*Run
	copies  map[inodeKey]linkedCopy // by inode of a source, for those with hard links; guarded by mu
	sources map[FileID]inodeKey     // likewise, by inode of the destination; guarded by mu
}

// linkedCopy is the first destination file that was found under any name of a hard-linked source inode.
type linkedCopy struct {
	id        FileID
	sameBytes bool // known to have the inode's content
}

// uncachedKey is the context key of the Tree that opens local files with osfs.NoCache.
type uncachedKey struct{}

// uncached makes the reads of a server's files, and those of dest, come from the devices (D35). A local source keeps its page
// cache, since it may be in service.
func uncached(ctx context.Context, dest Tree) context.Context {
	ctx = client.WithHeader(ctx, http.Header{vfs.UncachedHeader: {"1"}, "Cache-Control": {"no-cache"}}) // the latter is for proxies
	return context.WithValue(ctx, uncachedKey{}, dest)
}

// openForRead opens the file p with further flags of open(2).
func (l *Local) openForRead(ctx context.Context, p string, flag int) (osfs.File, error) {
	if ctx.Value(uncachedKey{}) == l {
		flag |= osfs.NoCache
	}
	return osfs.OS{}.OpenFile(l.at(p), os.O_RDONLY|flag, 0)
}

// Verify compares the sources and the destination in both directions, reading all data, and the copy past every cache. It resets
// Differences, Losses and Excluded. Each path that differs is a failure, except an Extra one that Options.Delete would leave.
// It returns an error only if the run as a whole failed.
func (r *Run) Verify(ctx context.Context) error {
	ctx, r.abort = context.WithCancelCause(uncached(ctx, r.o.Dest))
	defer r.abort(nil)
	r.differences, r.losses = nil, map[string]Loss{}
	r.Excluded.Store(0)
	v := &verifier{Run: r, copies: map[inodeKey]linkedCopy{}, sources: map[FileID]inodeKey{}}
	for i := range r.o.Sources {
		root, err := r.rootOf(ctx, &r.o.Sources[i])
		if err != nil {
			return err
		}
		r.walk(ctx, v, root)
	}
	return context.Cause(ctx)
}

// explanations complete the sentence "the copy ...".
var explanations = map[Kind]string{
	Missing: "is missing", Leftover: "is left from an earlier run: the source no longer has it", Extra: "has no source",
	DiffType: "is another type of file", DiffContent: "has other content", DiffTarget: "points elsewhere", DiffDevice: "is another device",
	DiffOwner: "has another owner", DiffGroup: "has another group", DiffMode: "has another mode", DiffMtime: "has another time",
	DiffLinks: "has other hard links", DiffACL: "has another ACL", DiffXattr: "has other extended attributes",
}

// mismatch records the ways in which a path differs, as one failure.
func (v *verifier) mismatch(ctx context.Context, to string, kinds ...Kind) {
	var texts []string
	for _, k := range kinds {
		v.recordDifference(to, k)
		texts = append(texts, explanations[k])
	}
	v.fail(ctx, to, fsapi.Errorf(fsapi.Corrupt, "the copy %s", strings.Join(texts, ", ")))
}

// finishEntry compares the attributes of a copy of the right type, and counts it as verified or failed. kinds
// are the differences already found.
func (v *verifier) finishEntry(ctx context.Context, e, got *Entry, kinds ...Kind) {
	ownerLost := e.Uid != got.Uid && !v.can.setsOwner()
	groupLost := e.Gid != got.Gid && !v.can.setsGroup(e.Gid)
	if v.can.Owners && keepsOwners && (ownerLost || groupLost) {
		v.recordLoss("owners", got.Path, false)
	}
	if !e.Mtime.Equal(got.Mtime) && v.can.closestTime(e.Mtime, got.Mtime) {
		v.recordLoss("exact times", got.Path, false)
	}
	if kinds = append(kinds, v.can.attrsDiffer(e, got)...); len(kinds) > 0 {
		v.mismatch(ctx, got.Path, kinds...)
	} else if e.Path != "" {
		v.Verified.Add(1)
		v.VerifiedBytes.Add(e.Size)
	}
}

func (v *verifier) enter(ctx context.Context, dirs []*dirPair) (entered []*dirPair) {
	for _, d := range dirs {
		if k := shapeDiffers(d.entry, d.old); k != "" {
			v.mismatch(ctx, d.to, k)
			continue
		}
		if d.entry.fingerprint() == d.old.fingerprint() {
			v.unreadable(ctx, d.to, fsapi.Errorf(fsapi.Invalid, "%s is a mount of its own copy: unmount it",
				join(d.src.Tree.String(), d.entry.Path)))
			continue
		}
		// A directory cannot have the attributes of two sources.
		if s, _ := v.inOtherSource(ctx, d.src, d.to, false); s == nil && !v.mayBeForeignRoot(d) {
			v.finishEntry(ctx, d.entry, d.old)
		}
		entered = append(entered, d)
	}
	return entered
}

func (v *verifier) file(ctx context.Context, d *dirPair, e, got *Entry) {
	k := shapeDiffers(e, got)
	if k == Missing || k == DiffType {
		v.mismatch(ctx, join(d.to, e.Name()), k)
		return
	}
	var kinds []Kind
	sameLinks, sameBytes := v.checkLinks(e, got)
	if !sameLinks {
		kinds = append(kinds, DiffLinks)
	}
	if k != "" {
		kinds = append(kinds, k)
	}
	if k != "" || sameBytes || e.Type != fsapi.TypeRegular {
		v.finishEntry(ctx, e, got, kinds...)
		return
	}
	v.startWorker(func() {
		switch same, err := v.sameBytes(ctx, d.src.Tree, e, got.Path); {
		case err != nil:
			v.unreadable(ctx, got.Path, err)
			return
		case !same:
			kinds = append(kinds, DiffContent)
		case sameLinks && e.Nlink > 1:
			v.mu.Lock()
			v.copies[keyOf(e)] = linkedCopy{got.ID, true}
			v.mu.Unlock()
		}
		v.finishEntry(ctx, e, got, kinds...)
	})
}

// checkLinks checks that names which share an inode on one side share one on the other. sameBytes reports that
// the content was already found equal under another name.
func (v *verifier) checkLinks(e, got *Entry) (sameLinks, sameBytes bool) {
	if e.Nlink <= 1 && got.Nlink <= 1 || !v.can.HardLinks {
		return true, false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	key := keyOf(e)
	copied, hasCopy := v.copies[key]
	source, hasSource := v.sources[got.ID]
	if hasCopy && copied.id != got.ID || hasSource && source != key {
		return false, false
	}
	if !hasCopy {
		v.copies[key], v.sources[got.ID] = linkedCopy{id: got.ID}, key
	}
	return true, copied.sameBytes
}

func (v *verifier) extra(ctx context.Context, _ *dirPair, got *Entry) {
	v.classifyExtras(ctx, v, got, func(to string, k Kind) {
		if k == Leftover || v.o.Delete && v.o.Journal == nil && !v.containsIgnored(ctx, got) {
			v.mismatch(ctx, to, k)
		} else {
			v.recordDifference(to, k)
		}
	})
}

// containsIgnored reports whether got is a directory with an ignored name below it, which keeps it from being
// deleted.
func (v *verifier) containsIgnored(ctx context.Context, got *Entry) bool {
	if !got.isDir() {
		return false
	}
	for e, err := range v.o.Dest.List(ctx, got.Path) {
		if err == nil && (v.ignores(e) || v.containsIgnored(ctx, e)) {
			return true
		}
	}
	return false
}

func (v *verifier) unreadable(ctx context.Context, to string, err error) {
	v.recordDifference(to, Unreadable)
	v.fail(ctx, to, err)
}

func (v *verifier) leave(context.Context, *dirPair) {}
