package s3

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// In a cluster each lookup is a round trip, to the leader or from it. So PutObject and DeleteObject first run blind: with the
// bucket as this node last saw it, and without looking the key up. The transaction verifies both (vfs.OpAssume). The
// client sees only the success of such an attempt. After a refusal, by the door or the leader, the request runs again
// in the ordinary way.

// blindAttempt is the state of a request while it runs blind.
type blindAttempt struct {
	digest   []byte // of the bucket
	maxBytes int64  // of the body, for which memory is reserved
	final    bool   // the request cannot run again: its body is lost, or its batch has committed
}

var errNeedsLookup = fsapi.Errorf(fsapi.Precondition, "the request needs a lookup")

// mayRunBlind reports whether a request is a PutObject or DeleteObject that depends on nothing but the bucket, and
// returns the size of its body in bytes.
func mayRunBlind(q *request, op *operation) (size int64, ok bool) {
	h := q.r.Header
	inCluster := q.opts.RemoteVolumes || q.opts.Replicated
	plainObjectRequest := op.object && op.subresource == "" && op.header == "" && op.action == ""
	needsCurrentBucket := h.Get("Origin") != "" || h.Get("X-Amz-Expected-Bucket-Owner") != ""
	if !inCluster || !plainObjectRequest || needsCurrentBucket {
		return 0, false
	}
	if op.method == http.MethodDelete {
		return 0, !isConditional(h) && !q.query.Has("versionId")
	}
	size = q.r.ContentLength
	if decoded, err := strconv.ParseInt(h.Get("X-Amz-Decoded-Content-Length"), 10, 64); err == nil {
		size = decoded
	}
	onlyIfAbsent := h.Get("If-None-Match") == "*" && h.Get("If-Match") == ""
	return size, op.method == http.MethodPut && size >= 0 && size <= vfs.MaxBlindBytes && (onlyIfAbsent || !isConditional(h))
}

// runBlind makes the blind attempt, if the request allows one. Unless done is set, the request must run again. Call
// release when it has ended.
func runBlind(q *request, op *operation) (done bool, release func(), err error) {
	size, ok := mayRunBlind(q, op)
	if !ok || strings.HasPrefix(q.bucketName, ".") {
		return false, func() {}, nil
	}
	release, ok = httpdoor.Reserve(q.ctx, size)
	if !ok {
		return false, release, nil
	}
	found := q.opts.Access.LastSeen(q.ctx, q.bucketName)
	if found == nil {
		if found, err = q.opts.Access.Bucket(q.ctx, q.bucketName); err != nil {
			if errors.Is(err, fsapi.NotExist) {
				err = errNoSuchBucket()
			}
			return true, release, err
		}
	}
	cred, attempt := q.cred, &blindAttempt{digest: found.Digest(), maxBytes: size}
	if q.bucket, err = parseBucket(q.Door, found); err == nil {
		q.blind = attempt
		q.setCORSHeaders()
		noteOperation(q, op)
		err = op.run(q)
	}
	if err == nil || attempt.final {
		return true, release, err
	}
	q.blind, q.bucket, q.cred, q.retention = nil, nil, cred, policy.Retained{}
	return false, release, nil
}

// target returns the key's target without a lookup.
func (a *blindAttempt) target(q *request) (*keyspace.Target, error) {
	if t := q.keys().Assume(q.key, a.digest); t != nil {
		return t, nil
	}
	return nil, errNeedsLookup
}

// finish syncs a batch that returned err, and decides whether the request may run again.
func (a *blindAttempt) finish(q *request, dirSync *vfs.DirSync, err error) error {
	a.final = err == nil || vfs.MayHaveCommitted(err)
	if err != nil {
		return err
	}
	return dirSync.Wait(q.ctx, q.bucket.fs)
}

// put receives the body and commits it. It keeps the body for a second run.
func (a *blindAttempt) put(q *request, t *keyspace.Target, in *requestBody, rec *record) error {
	if rec.sseKey != nil || in.size < 0 || in.size > a.maxBytes {
		return errNeedsLookup
	}
	data, err := in.readAll(q.md5)
	if err != nil {
		a.final = true
		return err
	}
	q.received = data
	rec.setDigests(in)
	dirSync := &vfs.DirSync{Dir: q.bucket.root.Ino}
	_, err = q.commitOnce(t, rec, keyspace.NewVersion{Data: data}, dirSync)
	return a.finish(q, dirSync, err)
}

// delete deletes the request's key, durably.
func (a *blindAttempt) delete(q *request) (r deleteResult, err error) {
	t, err := a.target(q)
	if err != nil {
		return r, err
	}
	var marker objectmeta.Record
	if q.bucket.settings.versioningEnabled() {
		marker.Version = objectmeta.NewVersionName(q.opts.Clock.Now(), "", false)
	}
	if q.bucket.settings.Versioning != "" {
		r = deleteResult{isDeleteMarker: true, versionID: objectmeta.VersionID(marker.Version)}
	}
	dirSync := &vfs.DirSync{Dir: q.bucket.root.Ino}
	return r, a.finish(q, dirSync, q.keys().DeleteBlind(q.ctx, t, &marker, dirSync))
}
