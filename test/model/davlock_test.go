//go:build linux

package model

import (
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

const lockInfo = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`

// davLock has a WebDAV client and s.door lock a file in turns: each must exclude the other. With s.how, the server
// that has the WebDAV lock ends in that way, and the lock must outlast it.
func davLock(w *world, s step) error {
	if w.retained(s.path) {
		return errSkip
	}
	dav, data := davDoor{w}, content(s.salt, 10)
	if err := w.change(s, change{
		do:    func() error { return restDoor{w}.put(s.path, data) },
		apply: func() { w.put(s.path, &file{data: data}) }, target: s.path,
	}); err != nil {
		return err
	}
	h, err := w.doors[s.door].(opener).open(s.path)
	if err != nil {
		return err
	}
	defer h.Close()
	if err := awaitLock(w, s.door, h); err != nil {
		return err
	}
	locked := func(err error) bool { return err != nil && strings.Contains(err.Error(), "423 Locked") }
	_, lockErr := dav.do("LOCK", s.path, nil, []byte(lockInfo))
	if putErr := dav.put(s.path, data); !locked(lockErr) || !locked(putErr) {
		return violated("lock", "%s has the lock, and WebDAV answers LOCK with %v and PUT with %v", s.door, lockErr, putErr)
	}
	if err := h.unlock(); err != nil {
		return err
	}
	answer, err := dav.do("LOCK", s.path, nil, []byte(lockInfo))
	if err != nil {
		return err
	}
	token := "<" + string(regexp.MustCompile(`urn:uuid:[-0-9a-f]+`).Find(answer)) + ">"
	if s.how != "" {
		if err := replaceLeader(w, s.how); err != nil {
			return err
		}
	}
	if got, err := h.tryLock(); got || err != nil {
		return violated("lock", "WebDAV has the lock, and %s gets it too: %v (%v)", s.door, got, err)
	}
	locks, err := get[api.Locks](w, "/v1/admin/locks", api.Empty{})
	if err != nil || !slices.ContainsFunc(locks.Locks, func(l api.Lock) bool { return l.Path == s.path && l.Door == "webdav" }) {
		return violated("lock", "the list lacks the WebDAV lock: %+v (%v)", locks, err)
	}
	_, refreshErr := dav.do("LOCK", s.path, http.Header{"If": {"(" + token + ")"}}, nil)
	_, unlockErr := dav.do("UNLOCK", s.path, http.Header{"Lock-Token": {token}}, nil)
	if err := errors.Join(refreshErr, unlockErr, awaitLock(w, s.door, h)); err != nil {
		return err
	}
	return h.unlock()
}

// replaceLeader ends the server that has the locks, and starts it again. In a cluster another leads by then.
func replaceLeader(w *world, how string) error {
	m, err := w.leader()
	if err == nil {
		err = end(w, m, how)
	}
	if err != nil {
		return err
	}
	if w.kind == cluster {
		killNode(w, m)
	}
	return start(w, m)
}
