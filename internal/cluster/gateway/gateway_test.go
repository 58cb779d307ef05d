package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

func TestChangesHoldWhenTheyReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.cfg.S3.Listen = "off" // a socket would stop the simulated time
		r.start()
		n := <-r.opened
		k := r.key()
		secret, who, err := n.Users.Key(k.ID)
		if err != nil || secret != k.Secret {
			t.Fatalf("a new key: %v", err)
		}
		token, err := r.tokens.Create(t.Context(), api.TokenCreate{Name: "t", Role: "read"})
		r.ok(err)
		r.ok(r.leases.Publish(t.Context()))
		_, err = n.Tokens.Authenticate(t.Context(), token.Secret)
		r.ok(err)

		// A request that ends slowly keeps the revocation waiting.
		held, done := n.Access.Hold(t.Context(), &access.Principal{Credential: access.UserCredential(n.Users, who)})
		var ended atomic.Bool
		context.AfterFunc(held, func() {
			time.Sleep(2 * recheckWait)
			ended.Store(true)
			done()
		})
		r.ok(r.users.DeleteKey(t.Context(), k.ID))
		r.ok(r.leases.Revoked(t.Context()))
		if !ended.Load() {
			t.Error("the revocation returned before the request had ended")
		}
		if _, _, err := n.Users.Key(k.ID); !errors.Is(err, fsapi.Unauthorized) {
			t.Errorf("a deleted key: %v", err)
		}
	})
}

// TestCutOff: a revocation that cannot reach a node returns when that node has stopped serving, also under a new
// leader, which has never heard of it.
func TestCutOff(t *testing.T) {
	for _, failover := range []bool{false, true} {
		t.Run(fmt.Sprint("failover=", failover), func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				n := r.serving()
				k := r.key()
				thaw := r.freeze()
				if failover {
					r.lead()
				}
				err := errors.Join(r.users.DeleteKey(t.Context(), k.ID), r.leases.Revoked(t.Context()))
				if err != nil || n.Serves("s3") || len(r.leases.Serving()) > 0 {
					t.Errorf("the node still serves, or: %v", err)
				}
				answer := make(chan error)
				go func() {
					_, _, err := n.Users.Key(k.ID)
					answer <- err
				}()
				r.reconnect(nil)
				thaw()
				if err := <-answer; !errors.Is(err, fsapi.Unauthorized) {
					t.Errorf("a request that waited for the leader, with a deleted key: %v", err)
				}
			})
		})
	}
}

func TestRefusedByLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.serving()
	k := r.key()
	r.reconnect(errRefused)
	r.until("the doors are closed", func() bool { return !n.gates.Has("s3") })
	if _, _, err := n.Users.Key(k.ID); err == nil {
		t.Error("a key works without a lease")
	}
	r.reconnect(nil)
	n = <-r.opened
	r.until("the node serves again", func() bool { return n.Serves("s3") })
}

func TestOtherSettingsThanTheLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.serving()
	for what, change := range map[string]func(*config.Config){
		"TLS":    func(c *config.Config) { c.TLS.Mode = "own" },
		"region": func(c *config.Config) { c.S3.Region = "moon" },
	} {
		own := r.cfg
		change(&own)
		if r.nodeCfg.Store(&own); n.Serves("s3") {
			t.Errorf("the node serves with another %s than the leader's", what)
		}
	}
	own := r.cfg
	own.Cluster.Forward = true
	r.nodeCfg.Store(&own)
	r.until("cluster.forward has closed the doors", func() bool { return !n.gates.Has("s3") && len(r.leases.Serving()) == 0 })
}

// TestWrongClock: the node stops serving HTTP, and keeps the files of its other doors open.
func TestWrongClock(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		n := r.serving()
		fs, _, err := n.Volumes.Volume("")
		r.ok(err)
		_, disk, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "disk", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite)
		r.ok(err)
		r.clock.SetOffset(time.Hour)
		r.until("the node forwards S3", func() bool { return len(n.doors()) == 0 && len(r.leases.Serving()) == 0 })
		_, err = disk.WriteAt(t.Context(), []byte("x"), 0)
		r.ok(errors.Join(err, disk.Sync(t.Context(), true), disk.Close()))
		r.clock.SetOffset(0)
		r.until("the node serves again", func() bool { return n.Serves("s3") })
	})
}

// TestCallsOfTheLeader: each call is a round trip, which takes long on a busy network.
func TestCallsOfTheLeader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.serving()
	r.publicBucket()
	for _, c := range []struct {
		method string
		size   int
		most   int64
	}{{"PUT", 1 << 20, 8}, {"GET", 1 << 20, 3}} { // with the close, for which nobody waits
		// Calls in the background may be counted, too: the best of some tries is what the request needs.
		fewest := int64(math.MaxInt64)
		for try := range 5 {
			before := r.calls.Load()
			r.transfer(c.method, fmt.Sprint("/box/a/b/", c.size, "-", try), noise(byte(try), c.size))
			fewest = min(fewest, r.calls.Load()-before)
		}
		if t.Log(c, fewest); fewest > c.most {
			t.Errorf("a %s of %d bytes made %d calls, want %d", c.method, c.size, fewest, c.most)
		}
	}
}

// TestRetainOldVersion: an object gets its retention although another write has replaced it since it was stored.
func TestRetainOldVersion(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.serving()
	shelf := "/box/" + vfs.VersionsName + "/key"
	attrs, err := r.fs.Batch(t.Context(), &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/box"},
		{Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr, Data: []byte(`{"versioning":"Enabled"}`)},
		{Kind: vfs.OpMkdir, Path: shelf, Parents: true},
		{Kind: vfs.OpPut, Path: shelf + "/" + objectmeta.NewVersionName(time.Now(), "", false), Data: []byte("old")},
	})
	r.ok(err)
	old := attrs[len(attrs)-1].Ino
	r.ok(n.Volumes.Retain(t.Context(), "main", old, policy.Retained{Mode: policy.Governance, Until: time.Now().Add(time.Hour)}, policy.Override{}))
	_, err = r.fs.Getxattr(t.Context(), fsapi.Root, old, vfs.RetentionXattr)
	r.ok(err)
}

// TestPatientCallsAtClosing: a call that waits for the lease learns that the doors close, and not that the disk has failed.
func TestPatientCallsAtClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(Options{Proxy: &rig{}, Config: defaultConfig, NoTimeout: func(context.Context) bool { return true }}, "")
		time.AfterFunc(time.Hour, func() { n.lease.end(errStopping) })
		if err := newVolumes(n, "main").confirm(t.Context()); fsapi.KindOf(err) != fsapi.Closed {
			t.Errorf("after an hour without a leader: %v", err)
		}
	})
}

// publicBucket makes the bucket box, in which anybody may do anything.
func (r *rig) publicBucket() {
	_, err := r.fs.Batch(r.Context(), fsapi.Root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/box"},
		{Kind: vfs.OpXattr, Path: "/box", To: access.PolicyXattr, Data: []byte(`{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::box/*"}}`)},
	})
	r.ok(err)
}

// noise is bytes that cannot be compressed, so that they are stored on a drive.
func noise(seed byte, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // it never fails
	return b
}

// TestObjectChangesAfterLookup: an object that is changed in place between its lookup and its open, which brings
// its bytes, is sent with the headers of those bytes.
func TestObjectChangesAfterLookup(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.serving()
	r.publicBucket()
	r.transfer("PUT", "/box/a/b/c", noise(1, 1<<20))
	shorter := noise(1, 1<<20)[:1<<20-1]
	replace := func() {
		if _, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box/a/b/c", Set: vfs.SetAttr{Size: new(int64(len(shorter)))}}}); err != nil {
			t.Error(err)
		}
	}
	r.opening.Store(&replace)
	r.transfer("GET", "/box/a/b/c", shorter)
}

// transfer puts an object, or gets and compares it.
func (r *rig) transfer(method, path string, data []byte) {
	r.Helper()
	var body io.Reader
	if method == http.MethodPut {
		body = bytes.NewReader(data)
	}
	q, err := http.NewRequestWithContext(r.Context(), method, r.url+path, body)
	r.ok(err)
	resp, err := http.DefaultClient.Do(q)
	r.ok(err)
	got, err := io.ReadAll(resp.Body)
	r.ok(errors.Join(err, resp.Body.Close()))
	if resp.StatusCode != http.StatusOK || body == nil && !bytes.Equal(got, data) {
		r.Fatalf("%s %s: %s, %d bytes", method, path, resp.Status, len(got))
	}
}

func FuzzGrant(f *testing.F) {
	f.Add([]byte(`{"round":1,"layout":{"store":{"volume":"v","umask":"022"},"volumes":[{"numbers":[2,1],"name":"dg=="}]},"records":{"rest.tokens":"W10="}}`))
	f.Add([]byte(`{"layout":{"store":{"umask":"022"},"volumes":[{"numbers":[]}]},"records":{"iam/user/a":"e30=","iam/policy/p":""}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var g grant
		if json.Unmarshal(text, &g) != nil {
			return
		}
		n := newNode(Options{Proxy: &rig{}, Config: defaultConfig, Clock: clock.Real, StoreKey: func(context.Context) ([]byte, error) { return storeKey, nil }}, "")
		if n.apply(t.Context(), &g) == nil {
			for _, name := range n.Volumes.Names() {
				_, _ = n.Volumes.Number(name)
			}
		}
	})
}
