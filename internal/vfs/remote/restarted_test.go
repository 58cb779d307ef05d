package remote_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// A mount that starts again without having ended its session is listed once. The earlier sessions of a paired device
// end; those of a token stay, since they may be another machine's.
func TestRestartedMountIsListedOnce(t *testing.T) {
	for paired, sessions := range map[bool]int{true: 2, false: 4} {
		synctest.Test(t, func(t *testing.T) {
			f, who := newFamily(t), &access.Principal{Credential: token("shared", 0)}
			if paired {
				key, err := f.users.CreateKey(t.Context(), iam.AccessKey{User: "ann", Device: api.DeviceComputer})
				f.ok(err)
				f.key = key
				who.Credential = f.annsKey()
			}
			var firstAlive atomic.Int32
			defer firstAlive.Store(0) // so that all can close
			for i, dir := range []string{"/other", "/mnt", "/mnt", "/mnt"} {
				firstAlive.Store(int32(i))
				f.cut()
				f.client(func(o *remote.Options) {
					o.Dir = dir
					o.Dial = func(context.Context) (net.Conn, error) {
						if int32(i) < firstAlive.Load() {
							return nil, net.ErrClosed
						}
						return f.dialAs(session.Client{Principal: who})
					}
				})
			}
			synctest.Wait()
			if list := f.server.Mounts(); len(list) != 2 || list[0].SilentFor != 0 || list[1].Dir != "/other" {
				t.Errorf("paired %v: the mounts are %+v", paired, list)
			}
			time.Sleep(2 * session.LockLease)
			if list := f.server.List(); len(list) != sessions {
				t.Errorf("paired %v: the sessions are %+v, want %d", paired, list, sessions)
			}
		})
	}
}
