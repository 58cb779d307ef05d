package vfs

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// OpAssume begins a blind batch, which writes or deletes one S3 key without any preceding lookups, and so takes a
// single round trip. It checks the door's assumptions about the bucket: it fails with fsapi.Precondition unless Data
// is the BucketDigest of the directory at Path. Earlier releases refuse it, and with it the batch. The other
// operations of a blind batch follow special rules:
//
//   - OpPut may have MaxBlindBytes.
//   - OpRemove removes only a regular file, and accepts a missing one. Its result is the parent directory, or none if
//     it has left that empty.
//   - A version operation needs a key that is a regular file or missing, and an id that sorts before the key's versions.
//
// A blind batch may fail for any reason, even because another batch has failed. Unless MayHaveCommitted is true of
// the error, the door then looks the key up and sends an ordinary batch, whose result is final.
const OpAssume OpKind = 13

// PutReplaces, as the Target of a blind OpPut, keeps a leader of release 0.21 or earlier from overwriting the file in place.
const PutReplaces = "replace"

// MaxBlindBytes is the largest content of a blind batch: see OpAssume.
const MaxBlindBytes = 4 << 20

// IsBlind reports whether a batch begins with OpAssume.
func IsBlind(ops []Op) bool { return len(ops) > 0 && ops[0].Kind == OpAssume }

// BucketDigest hashes the state that governs a bucket's requests: the identity, owner and mode of its directory, and
// the values of its BucketXattr and BucketPolicyXattr. Nodes compare digests, so the format must not change.
func BucketDigest(dir *fsapi.Attr, settings, policy []byte) []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %d %d %d %s%s",
		dir.Ino, dir.Btime.UnixNano(), dir.Uid, dir.Gid, dir.Mode, len(settings), settings, policy))
	return sum[:]
}

// MayHaveCommitted reports whether a batch that failed with err may have taken effect.
func MayHaveCommitted(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Other, fsapi.IO, fsapi.TimedOut, fsapi.Interrupted, fsapi.Closed, fsapi.Fenced, fsapi.Lost:
		return true
	default:
		return false
	}
}

// BatchCall is one of the batches of BatchAll, with its result.
type BatchCall struct {
	Cred *fsapi.Cred
	Ops  []Op
	// Staged, unless its Bytes is nil, is the content of the batch's only OpPut. Ino and Off are unused.
	Staged StagedRange

	Attrs []fsapi.Attr
	Err   error
}

// GroupCommitter is an FS that commits the batches of many clients together.
type GroupCommitter interface {
	// BatchAll runs independent blind batches of one session, in any order and in as few transactions as it can. Each is
	// atomic. The content of the batches must either all be staged on the same node, or all be inline.
	BatchAll(ctx context.Context, calls []*BatchCall)
}
