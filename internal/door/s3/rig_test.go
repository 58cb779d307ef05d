package s3

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// one is the default volume alone.
type one struct{ fs vfs.FS }

func (o one) Volume(name string) (vfs.FS, string, error) {
	if name != "" && name != "main" {
		return nil, "", fsapi.Errorf(fsapi.NotExist, "no volume %q", name)
	}
	return o.fs, "main", nil
}

// records keep users in memory.
type records struct {
	mu sync.Mutex
	m  map[string][]byte
}

func (r *records) PutSetting(_ context.Context, name string, value []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.m[name] = bytes.Clone(value)
	return nil
}

func (r *records) DeleteSetting(_ context.Context, name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.m, name)
	return nil
}

func (r *records) Settings(_ context.Context, prefix string, fn func(string, []byte) bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, v := range r.m {
		if strings.HasPrefix(name, prefix) && !fn(name, v) {
			break
		}
	}
	return nil
}

// hooked is a file system that calls hook before each change of a name, a batch or an
// attribute, but for those that hook makes itself.
type hooked struct {
	vfs.FS
	hook func(op vfs.Op)
	busy atomic.Bool
	// looking is called before each lookup, also before its own.
	looking func()
	// opening is called before each Open.
	opening func(ctx context.Context)
}

func (h *hooked) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if h.opening != nil {
		h.opening(ctx)
	}
	return h.FS.Open(ctx, c, ino, flags)
}

func (h *hooked) before(ops ...vfs.Op) {
	if h.hook != nil && h.busy.CompareAndSwap(false, true) {
		defer h.busy.Store(false)
		h.hook(ops[0])
	}
}

func (h *hooked) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	h.before(ops...)
	return h.FS.Batch(ctx, c, ops)
}

// failures is the key of a context's value, an *atomic.Int64: so often looking up a name fails.
type failures struct{}

func (h *hooked) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if left, ok := ctx.Value(failures{}).(*atomic.Int64); ok && left.Add(-1) >= 0 {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.IO, "injected")
	}
	if h.looking != nil {
		h.looking()
	}
	return h.FS.Lookup(ctx, c, dir, name)
}

func (h *hooked) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	h.before(vfs.Op{Kind: vfs.OpPut, Path: name})
	return h.FS.Create(ctx, c, dir, name, n, flags)
}

func (h *hooked) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	h.before(vfs.Op{Kind: vfs.OpXattr, To: name})
	return h.FS.Setxattr(ctx, c, ino, name, value, flags)
}

func (h *hooked) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	h.before(vfs.Op{Kind: vfs.OpRemove, Path: name})
	return h.FS.Rmdir(ctx, c, dir, name)
}

// rig is a door on a TCP port over the model, with an administrator's client.
type rig struct {
	*s3.Client
	t     *testing.T
	fs    *hooked
	users *iam.Table
	url   string
	admin iam.AccessKey
	door  *Door
	clock *clocktest.Skewed
	// held are the files that were put under retention, which the model does not have.
	held sync.Map
	// moved are the tiers to which lifecycles took files; stuck: those do not go yet.
	moved sync.Map
	stuck atomic.Bool
}

// CheckDemoteTo implements Tiers.
func (r *rig) CheckDemoteTo(_ context.Context, _ string, _ fsapi.Ino, tier string) error {
	if tier == "cold" && r.stuck.Load() {
		return fsapi.Errorf(fsapi.Invalid, "copies=hot:1 stays")
	}
	return nil
}

// DemoteTo implements Tiers.
func (r *rig) DemoteTo(_ context.Context, _ string, ino fsapi.Ino, tier string) (bool, error) {
	if r.stuck.Load() {
		return false, nil
	}
	if was, twice := r.moved.Swap(ino, tier); twice && was == tier {
		r.t.Errorf("file %d is moved to %s twice", ino, tier)
	}
	return true, nil
}

// newRig serves the model, which has no version operations. Test versioning with newVolumeRig or newUnversionedRig.
func newRig(t *testing.T, with ...func(*Options)) *rig {
	t.Helper()
	fs := &hooked{FS: model.New(model.Options{})}
	r := &rig{t: t, fs: fs}
	users, err := iam.Open(t.Context(), &records{m: map[string][]byte{}}, make([]byte, 32), clock.Real)
	must(t, err)
	v, now := one{fs}, &clocktest.Skewed{}
	d := New(Options{
		Volumes: v, VolumeNames: func() []string { return nil }, Access: access.New(v, "main"), Users: users, Region: "us-east-1", Clock: now,
		Log: slog.New(slog.DiscardHandler), Tiers: r, IsEncrypted: func(string) bool { return true },
		SetRetention: func(_ context.Context, _ string, ino fsapi.Ino, p policy.Retained, _ policy.Override) error {
			r.held.Store(ino, p)
			return nil
		},
	})
	for _, change := range with {
		change(&d.opts)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := d.Serve(l, nil)
	t.Cleanup(func() { must(t, server.Shutdown(context.Background())) })
	r.users, r.url, r.door, r.clock = users, "http://"+l.Addr().String(), d, now
	r.admin = r.user("admin", iam.Administrator)
	r.Client = r.as(r.admin)
	_, err = r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String("box")})
	must(t, err)
	return r
}

// otherNode is the rig at a second door to the same files, for a request that overtakes one at the first.
func (r *rig) otherNode() *rig {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(r.t, err)
	server := New(r.door.opts).Serve(l, nil)
	r.t.Cleanup(func() { must(r.t, server.Shutdown(context.Background())) })
	other := &rig{t: r.t, fs: r.fs, url: "http://" + l.Addr().String()}
	other.Client = other.as(r.admin)
	return other
}

// user makes a user with an access key.
func (r *rig) user(name string, policies ...string) iam.AccessKey {
	r.t.Helper()
	must(r.t, r.users.CreateUser(r.t.Context(), iam.User{Name: name, Policies: policies}))
	k, err := r.users.CreateKey(r.t.Context(), iam.AccessKey{User: name})
	must(r.t, err)
	return k
}

func (r *rig) as(k iam.AccessKey) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: &r.url, UsePathStyle: true, Region: "us-east-1", RetryMaxAttempts: 1,
		Credentials: credentials.NewStaticCredentialsProvider(k.ID, k.Secret, ""),
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// refused wants an error with a code.
func refused(t *testing.T, err error, code string) {
	t.Helper()
	var e smithy.APIError
	if !errors.As(err, &e) || e.ErrorCode() != code {
		t.Fatalf("got %v, want %s", err, code)
	}
}

func (r *rig) put(key, body string) *s3.PutObjectOutput {
	r.t.Helper()
	out, err := r.PutObject(r.t.Context(), &s3.PutObjectInput{Bucket: aws.String("box"), Key: &key, Body: strings.NewReader(body)})
	must(r.t, err)
	return out
}

func (r *rig) get(key string) string {
	r.t.Helper()
	out, err := r.GetObject(r.t.Context(), &s3.GetObjectInput{Bucket: aws.String("box"), Key: &key})
	must(r.t, err)
	b, err := io.ReadAll(out.Body)
	must(r.t, err)
	return string(b)
}

// do sends a request as it is.
func (r *rig) do(method, path string, body string, header ...string) (*http.Response, string) {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, r.url+path, strings.NewReader(body))
	must(r.t, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	must(r.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	must(r.t, err)
	return resp, string(b)
}
