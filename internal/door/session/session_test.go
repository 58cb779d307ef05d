package session

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A client names its door, but the rights of its session decide the role: S3's may rewrite a bucket's history.
func TestRoleOfClient(t *testing.T) {
	for _, c := range []struct {
		door   string
		rights rights
		want   fsapi.Role
	}{
		{"s3", rights{}, fsapi.RoleVersionOwner},
		{"webdav", rights{}, fsapi.RoleRequest},
		{"fuse:/mnt", rights{}, fsapi.RoleMount},
		{"", rights{}, fsapi.RoleMount},
		{"admin", rights{}, fsapi.RoleMount},
		{"s3", rights{unprivileged: true}, fsapi.RoleMount},
		{"s3", rights{confined: true}, fsapi.RoleMount},
	} {
		var q message.Named
		sent := &message.Named{Cred: fsapi.Cred{Door: fsapi.Door{Name: c.door, Role: fsapi.RoleVersionOwner}}}
		if err := message.Unmarshal(message.Marshal(sent), &q); err != nil {
			t.Fatal(err)
		}
		s := &session{doorPrefix: "remote:1:"}
		s.rights.Store(&c.rights)
		if got, want := s.localCred(q.Cred, fsapi.Call{}).Door, (fsapi.Door{Name: s.doorPrefix + c.door, Role: c.want}); got != want {
			t.Errorf("limited %v, confined %v: got %+v, want %+v", c.rights.unprivileged, c.rights.confined, got, want)
		}
	}
}

// The volume drops a file's staged writes at fsapi.Lost. A session that went on could then commit them with success.
func TestStagedWriteIsLostOnlyWithItsSession(t *testing.T) {
	s := &session{srv: &Server{ctx: t.Context()}, endDurable: make(chan struct{})}
	w := &stagedWrite{s: s, released: make(chan struct{}), resent: make(chan struct{})}
	close(w.resent) // without data
	if err := w.ReadAt(t.Context(), nil, 0); !errors.Is(err, vfs.ErrSessionEnding) {
		t.Errorf("during the session: %v", err)
	}
	s.srv.running.Wait()
	close(s.endDurable)
	if err := w.ReadAt(t.Context(), nil, 0); !errors.Is(err, fsapi.Lost) {
		t.Errorf("after its end: %v", err)
	}
}
