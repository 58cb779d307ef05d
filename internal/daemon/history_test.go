package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

func (f *family) snapshot(name string) {
	f.t.Helper()
	f.as("", 200, "", "POST /v1/admin/snapshots", fmt.Sprintf(`{"name": %q}`, name))
}

func (f *family) rename(who, from, to string) {
	f.t.Helper()
	f.as(who, 200, "", "POST /v1/batch", fmt.Sprintf(`{"ops": [{"op": "rename", "path": %q, "to": %q}]}`, from, to))
}

// save replaces a file with a new inode, as editors do.
func (f *family) save(who, path, text string) {
	f.t.Helper()
	f.as(who, 201, "", "PUT /v1/files"+path+".tmp", text)
	f.rename(who, path+".tmp", path)
}

// hasVersions checks the contents of the versions of a file, the newest first.
func (f *family) hasVersions(who, path, want string) {
	f.t.Helper()
	var list api.FileVersions
	f.must(json.Unmarshal([]byte(f.as(who, 200, "", "GET /v1/versions?path="+path, "")), &list))
	var got []string
	for _, v := range list.Versions {
		got = append(got, f.as(who, 200, "", "GET /v1/versions/content?path="+path+"&id="+v.ID, ""))
	}
	if strings.Join(got, " ") != want {
		f.t.Errorf("%s has the versions %q of %s, want %q", who, got, path, want)
	}
}

func TestRenamedFileKeepsItsVersions(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/shared/old", "unrelated")
	f.share("anna", 200, "/home/anna/shared", `"user": "ben"`, api.FolderRead)
	f.save("anna", "/home/anna/d/a", "1")
	f.snapshot("s1")
	f.save("anna", "/home/anna/d/a", "22")
	f.rename("anna", "/home/anna/d/a", "/home/anna/d/b") // no snapshot has this inode
	f.hasVersions("anna", "/home/anna/d/b", "1")
	f.save("anna", "/home/anna/d/b", "333")
	f.snapshot("s2")
	f.rename("anna", "/home/anna/d", "/home/anna/e")
	f.rename("anna", "/home/anna/e/b", "/home/anna/e/b~") // the other way to save
	f.as("anna", 201, "", "PUT /v1/files/home/anna/e/b", "4444")
	f.hasVersions("anna", "/home/anna/e/b", "333 1")
	f.as("anna", 200, `"path":"/home/anna/d/a"`, "GET /v1/versions?path=/home/anna/e/b", "")
	f.as("anna", 200, "/home/anna/e/b (", "POST /v1/versions/restore", `{"path": "/home/anna/e/b", "id": "snapshot/s1"}`)

	// Over another file it has both histories, and its recipient gets nothing from its private past.
	f.snapshot("s3")
	f.rename("anna", "/home/anna/e/b", "/home/anna/shared/old")
	f.save("anna", "/home/anna/shared/old", "55555")
	f.hasVersions("anna", "/home/anna/shared/old", "4444 333 1 unrelated")
	f.hasVersions("ben", "/home/anna/shared/old", "unrelated")
	f.as("ben", 404, "", "GET /v1/versions/content?path=/home/anna/shared/old&id=moved/s3", "")
}

// restoreFolder returns the last event of a restore.
func (f *family) restoreFolder(who, path, snapshot string) (last api.CopyEvent) {
	f.t.Helper()
	text := f.as(who, 200, `"end":true`, "POST /v1/versions/restore-folder", fmt.Sprintf(`{"path": %q, "id": "snapshot/%s"}`, path, snapshot))
	for line := range strings.Lines(text) {
		f.must(json.Unmarshal([]byte(line), &last))
	}
	if last.Error != "" {
		f.t.Errorf("restore %s: %s", path, last.Error)
	}
	return last
}

func TestMemberRestoresFolder(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	const top = "/home/anna/desk"
	const files = "/v1/files" + top
	large := strings.Repeat("x", 600_000) // two do not fit into her quota
	for name, text := range map[string]string{"/same": "same", "/edited": "first", "/gone/deep/f": large, "/moved/f": "moved", "/kind": "a file", "/secret": "first"} {
		f.as("anna", 201, "", "PUT "+files+name, text)
	}
	f.snapshot("unshared")
	f.share("anna", 200, top, `"user": "ben"`, api.FolderRead)
	f.share("anna", 200, top+"/moved", `"everybody": true`, api.FolderRead)
	f.snapshot("yesterday")
	f.save("anna", top+"/edited", "second")
	f.save("anna", top+"/secret", "second")
	f.as("anna", 204, "", "DELETE "+files+"/gone?recursive", "")
	f.as("anna", 204, "", "DELETE "+files+"/kind", "")
	f.as("anna", 201, "", "PUT "+files+"/kind/ransom", large)
	f.rename("anna", top+"/moved", top+"/elsewhere")
	f.as("anna", 201, "", "PUT /v1/files/home/anna/outside", "stays")

	const restore = "POST /v1/versions/restore-folder"
	f.as("ben", 403, "", restore, `{"path": "/home/anna/desk", "id": "snapshot/yesterday"}`)
	f.share("anna", 200, top, `"user": "ben"`, api.FolderWrite)
	f.as("ben", 404, "", restore, `{"path": "/home/anna/desk", "id": "snapshot/unshared"}`)
	f.as("ben", 403, "", restore, `{"path": "/home/anna", "id": "snapshot/yesterday"}`)
	f.lacks(f.as("ben", 200, "snapshot/yesterday", "GET /v1/versions?path="+top, ""), "unshared")
	f.lacks(f.as("", 200, "", "GET /v1/admin/snapshots", ""), "undo")

	f.as("", 200, "", "POST /v1/admin/access-policies", fmt.Sprintf(`{"name": "no-secret", "text": %q}`, `{"Statement": {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*/secret"}}`))
	f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "ben", "policies": ["no-secret"]}`)
	done := f.restoreFolder("ben", top, "yesterday")
	if fmt.Sprint(done.Denied) != "[/home/anna/desk/secret]" {
		t.Errorf("left unchanged: %q", done.Denied)
	}
	for name, text := range map[string]string{"/same": "same", "/edited": "first", "/gone/deep/f": large, "/moved/f": "moved", "/kind": "a file", "/secret": "second"} {
		f.as("anna", 200, text, "GET "+files+name, "")
	}
	f.as("anna", 404, "", "GET "+files+"/elsewhere/f", "")
	f.as("anna", 200, top+"/moved", "GET /v1/folders", "") // its share is still there

	f.save("anna", "/home/anna/outside", "later")
	f.restoreFolder("anna", top, done.UndoSnapshot)
	for name, text := range map[string]string{"/edited": "second", "/elsewhere/f": "moved", "/kind/ransom": large} {
		f.as("anna", 200, text, "GET "+files+name, "")
	}
	f.as("anna", 404, "", "GET "+files+"/gone/deep/f", "")
	f.as("anna", 200, "later", "GET /v1/files/home/anna/outside", "")
}

// A member can cause only a few snapshots a day, loses no undo to a later restore, and does not use up the allowance of others.
func TestMemberCannotFloodSnapshots(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.save("anna", "/home/anna/f", "first")
	f.save("ben", "/home/ben/f", "first")
	f.snapshot("yesterday")
	if done := f.restoreFolder("anna", "/home/anna", "yesterday"); done.UndoSnapshot != "" {
		t.Errorf("a restore that changed nothing took the snapshot %s", done.UndoSnapshot)
	}
	var undos []string
	for i := range 20 {
		f.save("", "/home/anna/f", fmt.Sprint("draft ", i))
		undos = append(undos, f.restoreFolder("anna", "/home/anna", "yesterday").UndoSnapshot)
	}
	f.save("anna", "/home/anna/f", "last")
	f.as("anna", 409, "too many folders", "POST /v1/versions/restore-folder", `{"path": "/home/anna", "id": "snapshot/yesterday"}`)
	f.as("anna", 200, "last", "GET /v1/files/home/anna/f", "")
	f.restoreFolder("anna", "/home/anna", undos[0])
	f.as("anna", 200, "draft 0", "GET /v1/files/home/anna/f", "")
	f.save("ben", "/home/ben/f", "second")
	f.restoreFolder("ben", "/home/ben", "yesterday")
}

func TestUndoSnapshotsExpire(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	v, err := f.s.store.Volumes.Get("")
	f.must(err)
	const day = 24 * time.Hour
	for _, s := range []meta.Snapshot{
		{Name: "undo-by-hand", Created: time.Now().Add(-9 * day)},
		{Name: "undo-expired", Created: time.Now().Add(-8 * day), Auto: true},
		{Name: "undo-recent", Created: time.Now().Add(-6 * day), Auto: true},
	} {
		_, err := f.s.store.Meta.ImportSnapshot(t.Context(), v.ID, s, 0)
		f.must(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- f.s.store.Volumes.RunSchedules(ctx) }()
	err = harness.Poll(harness.Timeout, func() error {
		if _, err := v.Local.Snapshot(ctx, "undo-expired"); err == nil {
			return fmt.Errorf("the expired snapshot of %s is still there", v.Name())
		}
		return nil
	})
	cancel()
	f.must(<-ended)
	f.must(err)
	f.as("", 200, "", "GET /v1/admin/snapshots/show?name=undo-by-hand", "")
	f.as("", 200, "", "GET /v1/admin/snapshots/show?name=undo-recent", "")
}
