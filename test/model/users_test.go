//go:build linux

package model

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// userName is that of the one user of a story, and of her policy. On files she is root, so that only the policy decides.
const userName = "ann"

// userPolicy allows her one bucket, but not to destroy its versions.
const userPolicy = `{"Version": "2012-10-17", "Statement": [
	{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::%[1]s", "arn:aws:s3:::%[1]s/*"]},
	{"Effect": "Deny", "Action": "s3:DeleteObjectVersion", "Resource": "*"}]}`

// user is the model of her rights.
type user struct {
	keyID, secret string // of her last key; empty: she has never existed
	dir           string // that her policy allows
	revoked       string // how; empty: her key works
}

func (u user) may(paths ...string) bool {
	return u.revoked == "" && !slices.ContainsFunc(paths, func(p string) bool { return p != "" && !below(p, u.dir) })
}

// grant has her policy allow the bucket s.path, in place of the one before. Her mount stays connected,
// unless she was revoked: then she is made again, with a new key.
func grant(w *world, s step) error {
	if err := post(w.front, "/v1/admin/access-policies", api.AccessPolicyPut{Name: userName, Text: fmt.Sprintf(userPolicy, s.path[1:])}); err != nil {
		return err
	}
	if w.user.dir = s.path; w.user.keyID != "" && w.user.revoked == "" {
		return nil
	}
	w.userMount.detach()
	if w.user.keyID != "" && w.user.revoked != "user" {
		if err := post(w.front, "/v1/admin/users/delete", api.Named{Name: userName}); err != nil {
			return err
		}
	}
	made, err := client.Call[api.UserCreated](context.Background(), w.front.api, http.MethodPost, "/v1/admin/users", api.UserCreate{Name: userName, Policies: []string{userName}})
	if err == nil {
		w.user = user{keyID: made.Key.ID, secret: made.Key.Secret, dir: s.path}
	}
	return err
}

// revoke takes her rights away, and leaves her mount connected.
func revoke(w *world, s step) error {
	if w.user.keyID == "" || w.user.revoked != "" {
		return errSkip
	}
	switch w.user.revoked = s.how; s.how {
	case "key":
		return post(w.front, "/v1/admin/access-keys/delete", api.Named{Name: w.user.keyID})
	case "disable":
		return post(w.front, "/v1/admin/users/set", api.UserSet{Name: userName, Disabled: new(true)})
	case "policy":
		return post(w.front, "/v1/admin/users/set", api.UserSet{Name: userName, RemovePolicies: []string{userName}})
	}
	return post(w.front, "/v1/admin/users/delete", api.Named{Name: userName})
}

// userDoor is a door with an ability at which users sign in.
func userDoor(able func(door) bool) func(door) bool {
	return func(d door) bool {
		m, isMount := d.(*mount)
		return able(d) && (isMount && m.remote || can[s3Door](d) || can[davDoor](d))
	}
}

// asUser is an operation that the user does. She syncs what she writes: a mount whose rights have ended cannot save it.
func asUser(run func(*world, step) error) func(*world, step) error {
	return func(w *world, s step) error {
		if w.user.keyID == "" {
			return errSkip
		}
		if s.byUser = true; s.how == "" {
			s.how = synced
		}
		return run(w, s)
	}
}

// actAs calls fn while the step's door has the credentials of whoever does the step.
func (w *world) actAs(s step, fn func() error) error {
	if !s.byUser {
		return fn()
	}
	admin, d := w.secrets, w.doors[s.door]
	defer func() { w.secrets, w.doors[s.door] = admin, d }()
	if w.secrets = (secrets{keyID: w.user.keyID, secretKey: w.user.secret}); can[*mount](d) {
		w.doors[s.door] = w.userMount
	}
	return fn()
}

func readAsUser(w *world, s step) error {
	f := w.files[s.path]
	if s.byUser = true; f == nil || w.user.keyID == "" {
		return errSkip
	}
	return w.actAs(s, func() error {
		if w.user.may(s.path) {
			return compare(w.doors[s.door], s.door, s.path, f)
		}
		if _, err := w.doors[s.door].read(s.path); err == nil {
			return violated("access", "the user has %+v, and reads %s", w.user, s.path)
		}
		return nil
	})
}

// quotaUID owns the files that chown gives away.
const quotaUID = 2000

// setUserQuota sets the quota of quotaUID in bytes. While there is one, the store counts the use, and fsck checks that.
func setUserQuota(w *world, bytes int64) error {
	return post(w.front, "/v1/admin/quota/owner", api.OwnerQuotaSet{Volume: w.volumeName, User: strconv.Itoa(quotaUID), Bytes: &bytes})
}

const noLimit = 1 << 40

func chown(w *world, s step) error {
	if !w.ordinary(s.path) || w.retained(s.path) {
		return errSkip
	}
	return errors.Join(w.batch(api.BatchOp{Op: "setattr", Path: s.path, Uid: new(uint32(quotaUID))}), setUserQuota(w, noLimit))
}

// exceedUserQuota appends more to a file than its owner's quota allows, and again without the quota.
func exceedUserQuota(w *world, s step) error {
	if below(s.path, versionsDir) { // the model does not say whether a refused write makes a version
		return errSkip
	}
	if err := chown(w, s); err != nil {
		return err
	}
	awaitOwnerUsage(w)
	s.off, s.size, s.salt, s.how = len(w.files[s.path].data), 300_000, 1, synced
	if err := errors.Join(syncAll(w), setUserQuota(w, 4096)); err != nil {
		return err
	}
	if err := w.doors[s.door].(patcher).patch(s.path, s.off, content(s.salt, s.size), true); !isOverQuota(err) {
		return violated("quota", "a write beyond the owner's quota must be refused: %v", err)
	}
	if err := errors.Join(setUserQuota(w, noLimit), adopt(w, s.path)); err != nil {
		return err
	}
	return patch(w, s)
}

func awaitOwnerUsage(w *world) {
	w.await("the owner's use is counted", func() error {
		quota, err := get[api.OwnerQuota](w, "/v1/admin/quota/owner", api.OwnerQuotaReq{Volume: w.volumeName, User: strconv.Itoa(quotaUID)})
		if err == nil && quota.Counting {
			err = errors.New("it is being counted")
		}
		return err
	})
}
