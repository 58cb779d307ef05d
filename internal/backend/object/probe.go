package object

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Capabilities lists the conditions that a store was observed to enforce. Some compatible services accept
// conditional headers and ignore them.
type Capabilities struct {
	// IfAbsent: Put refuses to replace an object under IfAbsent.
	IfAbsent bool
	// IfVersion: under IfVersion, Put replaces that version and refuses to replace another.
	IfVersion bool
	// Parts: IfAbsent holds for multipart uploads, as far as it holds for Put.
	Parts bool
	// PartsRefused: IfAbsent works for Put, but fails a multipart upload even where it holds.
	PartsRefused bool
}

// ProbePrefix begins the keys of the objects that Probe makes.
const ProbePrefix = ".strake-probe/"

// probeAge is the age, by the provider's clock, at which a probe object counts as abandoned.
const probeAge = 24 * time.Hour

// Probe tests which conditions a store enforces. It tries each condition both when it holds and when it does
// not, in about 20 requests on objects with random names. It then deletes them, along with objects that
// interrupted probes left more than a day ago. An error means that the test could not run, not that a
// capability is missing.
func Probe(ctx context.Context, s Store) (c Capabilities, err error) {
	err = withProbeKey(ctx, s, func(key string) (err error) {
		if c, err = probePut(ctx, s, key); err != nil {
			return err
		}
		if classes, ok := s.(ClassChecker); ok {
			if err := classes.CheckClass(ctx, key+"-class"); isInvalid(err) { // other errors are not about the class
				return err
			}
		}
		if c.Parts = true; c.IfAbsent {
			c.Parts, c.PartsRefused, err = probeParts(ctx, s, key)
		}
		return err
	})
	return c, err
}

// RequireFencing probes the conditions of Put as Probe does. It returns fsapi.NotSupported if they
// cannot keep a second writer out.
func RequireFencing(ctx context.Context, s Store) error {
	var c Capabilities
	err := withProbeKey(ctx, s, func(key string) (err error) {
		c, err = probePut(ctx, s, key)
		return err
	})
	missing := "If-None-Match and If-Match"
	switch {
	case err != nil, c.IfAbsent && c.IfVersion:
		return err
	case c.IfAbsent:
		missing = "If-Match"
	case c.IfVersion:
		missing = "If-None-Match"
	}
	return fsapi.Errorf(fsapi.NotSupported, "%s does not support conditional writes (%s), so it cannot keep a second server out: "+
		"use the bucket as a drive instead, or add --single-writer-lease and make sure that no two machines serve it at once", s.Info().URL, missing)
}

// withProbeKey calls probe with an unused key, and then removes the objects whose keys start
// with it, and those of old probes.
func withProbeKey(ctx context.Context, s Store, probe func(key string) error) (err error) {
	var nonce [12]byte
	rand.Read(nonce[:])
	key := fmt.Sprintf("%s%x", ProbePrefix, nonce)
	defer func() {
		gone, lerr := probeLeftovers(ctx, s, key)
		gone = append(gone, key)
		if derr := s.Delete(ctx, gone...); err == nil && errors.Join(lerr, derr) != nil {
			err = errors.Join(lerr, derr)
			err = fsapi.Wrap(fsapi.KindOf(err), err, "remove the objects of probes")
		}
	}()
	if err := probe(key); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "probe conditions")
	}
	return nil
}

// probeLeftovers lists the objects to delete besides key: the other objects of the same probe, and those of
// abandoned probes. The modification time of key serves as the provider's current time.
func probeLeftovers(ctx context.Context, s Store, key string) (old []string, err error) {
	var now time.Time
	all := map[string]time.Time{}
	err = s.List(ctx, ProbePrefix, "", func(o Object) error {
		all[o.Key] = o.Modified
		if o.Key == key {
			now = o.Modified
		}
		return nil
	})
	for k, t := range all {
		if now.Sub(t) > probeAge || k != key && strings.HasPrefix(k, key) {
			old = append(old, k)
		}
	}
	return old, err
}

// probePut finds IfAbsent and IfVersion. It leaves an object at key. Some services allow one write a second to a key,
// so each condition has an object of its own, and both are made first: then they share one pause.
func probePut(ctx context.Context, s Store, key string) (c Capabilities, err error) {
	if _, err := PutIf(ctx, s, key, []byte("1"), IfAbsent()); err != nil {
		return c, err
	}
	replaced := key + "-version"
	written, err := PutIf(ctx, s, replaced, []byte("1"), IfAbsent())
	if err != nil {
		return c, err
	}
	_, err = PutBytes(ctx, s, key, []byte("2"), IfAbsent())
	if c.IfAbsent = errors.Is(err, fsapi.Precondition); ignoreConditionError(err) != nil {
		return c, err
	}
	// A start replaces the version that it has read, and a running server the one that it has written.
	_, read, err := ReadAll(ctx, s, replaced, 0, 4096)
	if err != nil || read.Version != written {
		return c, err
	}
	if _, err := PutBytes(ctx, s, replaced, []byte("3"), IfVersion(read.Version)); err != nil {
		return c, ignoreConditionError(err)
	}
	// The stale version comes last, so that it is sent in the form that the service has accepted.
	_, err = PutBytes(ctx, s, replaced, []byte("4"), IfVersion(read.Version))
	c.IfVersion = errors.Is(err, fsapi.Precondition)
	return c, ignoreConditionError(err)
}

// probeParts finds Parts and PartsRefused. There must be an object at key.
func probeParts(ctx context.Context, s Store, key string) (enforced, refused bool, err error) {
	if _, err = PutInParts(ctx, s, key, []byte("5"), IfAbsent()); errors.Is(err, fsapi.Precondition) {
		_, err = PutInParts(ctx, s, key+"-parts", []byte("6"), IfAbsent())
		enforced = err == nil
	}
	if errors.Is(err, fsapi.Access) { // a drive that may not upload in parts can still be read
		return false, true, nil
	}
	return enforced, err != nil, ignoreConditionError(err)
}

// ignoreConditionError returns the error of a conditional write, or nil if the condition caused it.
func ignoreConditionError(err error) error {
	if errors.Is(err, fsapi.Precondition) || isConditionUnsupported(err) {
		return nil
	}
	return err
}

// isConditionUnsupported reports whether a store may have refused a request for having a condition.
func isConditionUnsupported(err error) bool {
	return errors.Is(err, fsapi.NotSupported) || isInvalid(err)
}

func isInvalid(err error) bool { return errors.Is(err, fsapi.Invalid) || errors.Is(err, ErrRejected) }

// PutInParts writes a small object as a multipart upload, to test a store.
func PutInParts(ctx context.Context, s Store, key string, data []byte, cond Condition) (Version, error) {
	const neverWhole = 1 << 30 // bytes: more than any store holds back for a single request
	w, err := s.Create(ctx, key, s.Info().PartSize+neverWhole, cond)
	if err != nil {
		return "", err
	}
	defer w.Abort()
	if _, err := w.Write(data); err != nil {
		return "", err
	}
	return w.Commit(ctx)
}

// PutBytes puts a body that is in memory.
func PutBytes(ctx context.Context, s Store, key string, data []byte, cond Condition) (Version, error) {
	return s.Put(ctx, key, bytes.NewReader(data), int64(len(data)), cond)
}

// PutIf is like PutBytes, but also works on stores that reject conditional requests, such as Backblaze. There
// it checks cond with Stat and then writes unconditionally. That is not atomic: two concurrent callers may both
// succeed.
func PutIf(ctx context.Context, s Store, key string, data []byte, cond Condition) (Version, error) {
	v, err := PutBytes(ctx, s, key, data, cond)
	if !isConditionUnsupported(err) {
		return v, err
	}
	o, err := s.Stat(ctx, key)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return "", err
	}
	if there := err == nil; there && cond.Absent() || cond.Version() != "" && cond.Version() != o.Version {
		return "", fsapi.Errorf(fsapi.Precondition, "%s: %s is not in the state wanted", s.Info().URL, key)
	}
	return PutBytes(ctx, s, key, data, Condition{})
}

// readAttempts bounds how often ReadAll finds an object larger than it expected.
const readAttempts = 8

// ReadAll reads one version of an object completely. It returns fsapi.TooBig if the object exceeds limit bytes.
// guess is the expected size, or 0 if unknown; an object no larger than that takes one request.
func ReadAll(ctx context.Context, s Store, key string, guess, limit int64) ([]byte, Object, error) {
	size := min(max(guess, 4096), limit)
	for range readAttempts {
		p := make([]byte, size+1)
		n, o, err := s.Get(ctx, key, 0, p)
		switch {
		case errors.Is(err, io.EOF):
			return p[:n], o, nil
		case err != nil:
			return nil, Object{}, err
		case o.Size > limit:
			return nil, o, fsapi.Errorf(fsapi.TooBig, "%s: %s has %d bytes, more than %d", s.Info().URL, key, o.Size, limit)
		}
		size = o.Size // the object may grow again before the next read
	}
	return nil, Object{}, fsapi.Errorf(fsapi.IO, "%s: %s was larger than its reported size in %d reads", s.Info().URL, key, readAttempts)
}
