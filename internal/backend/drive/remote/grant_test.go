package remote_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/limit"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// redeemer is the connection of a node that has grants.
type redeemer struct{ c *rpc.Client }

func (r redeemer) Control(context.Context) (*rpc.Client, error) { return r.c, nil }
func (r redeemer) Bulk(context.Context) (*rpc.Client, error)    { return r.c, nil }

// grant has the leader issue a grant, and is the drive as another node has it then.
func (m *machine) grant(d drive.Drive, a drive.BlobAccess) (bearer drive.Drive, end func(bool)) {
	m.t.Helper()
	grant, end, err := drive.IssueGrant(m.t.Context(), d, a)
	must(m.t, err)
	c, err := m.talk(m.t.Context(), m.lender.GrantHandler())
	must(m.t, err)
	m.t.Cleanup(c.Close)
	return remote.Redeem(redeemer{c}, d.Info(), grant), end
}

func begin(t *testing.T, d drive.Drive, name string, data []byte) drive.Writer {
	t.Helper()
	w, err := d.Create(t.Context(), name, int64(len(data)))
	must(t, err)
	_, err = w.Write(data)
	must(t, err)
	return w
}

func refused(t *testing.T, what string, err error, want fsapi.Kind) {
	t.Helper()
	if fsapi.KindOf(err) != want {
		t.Errorf("%s: %v; want %v", what, err, want)
	}
}

// TestGrantCoversOneBlob, and one thing to do with it.
func TestGrantCoversOneBlob(t *testing.T) {
	m, ctx := newMachine(t), t.Context()
	d := watch.New(home{}.mustOpen(m), watch.Options{})
	data := bytes.Repeat([]byte("sealed "), 400_000)
	must(t, begin(t, d, "seg/other", []byte("secret")).Commit(ctx))

	writer, end := m.grant(d, drive.BlobAccess{Name: "seg/a", Size: int64(len(data)), Write: true})
	must(t, begin(t, writer, "seg/a", data).Commit(ctx))
	_, err := writer.Create(ctx, "seg/b", 1)
	refused(t, "another name", err, fsapi.Access)
	_, err = writer.ReadAt(ctx, "seg/a", 0, make([]byte, 1))
	refused(t, "a read with a grant to write", err, fsapi.Access)
	refused(t, "a second blob of the name", begin(t, writer, "seg/a", nil).Commit(ctx), fsapi.Exist)
	refused(t, "a deletion", writer.Delete(ctx, "seg/a"), fsapi.ReadOnly)
	end(true)
	if n := d.Stats(watch.Write).Bytes; n < int64(len(data)) {
		t.Errorf("the drive counts %d bytes written", n)
	}

	reader, end := m.grant(d, drive.BlobAccess{Name: "seg/a"})
	got := make([]byte, len(data)+1)
	if n, err := reader.ReadAt(ctx, "seg/a", 0, got); !errors.Is(err, io.EOF) || !bytes.Equal(got[:n], data) {
		t.Errorf("%d of %d bytes were read: %v", n, len(data), err)
	}
	if b, err := reader.Stat(ctx, "seg/a"); err != nil || b.Size != int64(len(data)) {
		t.Errorf("%+v: %v", b, err)
	}
	_, err = reader.ReadAt(ctx, "seg/other", 0, got)
	refused(t, "a read of another blob", err, fsapi.Access)
	_, err = reader.Stat(ctx, "seg/other")
	refused(t, "the size of another blob", err, fsapi.Access)
	_, err = reader.Create(ctx, "seg/a", 1)
	refused(t, "a write with a grant to read", err, fsapi.Access)
	end(true)
	_, err = reader.ReadAt(ctx, "seg/a", 0, got)
	refused(t, "a read after the end", err, fsapi.Access)
}

// TestGrantEnds: nothing is committed after the leader has given up, was replaced (D7), or is gone.
func TestGrantEnds(t *testing.T) {
	for name, c := range map[string]struct {
		then func(m *machine, end func(bool))
		want fsapi.Kind
	}{
		"when the leader says so": {func(_ *machine, end func(bool)) { end(false) }, fsapi.Access},
		"with the term":           {func(m *machine, _ func(bool)) { home{term: remote.Term{Number: 2, Leader: "b"}}.mustOpen(m) }, fsapi.Fenced},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			bearer, end := m.grant(home{}.mustOpen(m), drive.BlobAccess{Name: "seg/a", Write: true})
			w := begin(t, bearer, "seg/a", []byte("late"))
			c.then(m, end)
			refused(t, "the commit", w.Commit(t.Context()), c.want)
			_, err := remote.Inspect(m, bearer.Info()).Stat(t.Context(), "seg/a")
			refused(t, "the blob", err, fsapi.NotExist)
		})
	}
	t.Run("with the leader's connection", func(t *testing.T) {
		m := newMachine(t)
		d := home{}.mustOpen(m)
		grant, _, err := d.Grant(t.Context(), drive.BlobAccess{Name: "seg/a", Write: true})
		must(t, err)
		m.cut()
		m.serve.Wait()
		_, err = m.lender.GrantedDrive(d.Info(), grant).Create(t.Context(), "seg/a", 1)
		refused(t, "a write", err, fsapi.Access)
	})
}

// TestGrantForAnyNameNeedsTheKeys: a node that has lost the keys cannot go on with it at the handler for all nodes.
func TestGrantForAnyNameNeedsTheKeys(t *testing.T) {
	m, ctx, term := newMachine(t), t.Context(), remote.Term{Number: 3, Leader: "a"}
	d := home{term: term}.mustOpen(m)
	must(t, begin(t, d, "seg/a", []byte("secret")).Commit(ctx))
	g, err := remote.GrantAnyName(ctx, m, testID, term)
	must(t, err)
	c, err := m.talk(ctx, m.lender.GrantHandler())
	must(t, err)
	defer c.Close()
	_, err = remote.Redeem(redeemer{c}, d.Info(), g).Create(ctx, "seg/b", 1)
	refused(t, "a new blob", err, fsapi.Access)
	direct := remote.Direct(redeemer{c}, d.Info(), g)
	refused(t, "a new blob in one call", begin(t, direct, "seg/b", nil).Commit(ctx), fsapi.Access)
	_, err = direct.ReadAt(ctx, "seg/a", 0, make([]byte, 1))
	refused(t, "a read without a grant", err, fsapi.Unauthorized)
}

// TestLimitedDriveIssuesNoGrants: nobody would keep its limits.
func TestLimitedDriveIssuesNoGrants(t *testing.T) {
	d := home{}.mustOpen(newMachine(t))
	for _, o := range []limit.Options{{Read: 1 << 20}, {Write: 1 << 20}, {Calls: 4}} {
		_, _, err := limit.New(d, o).Grant(t.Context(), drive.BlobAccess{Name: "seg/a"})
		refused(t, "a grant", err, fsapi.NotSupported)
	}
}
