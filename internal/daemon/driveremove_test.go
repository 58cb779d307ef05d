package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
)

// setReplicas sets how many replicas new files get.
func (r *threeDrives) setReplicas(want, least int) {
	v, err := r.store.Volumes.Get("main")
	r.must(err)
	r.must(v.Local.SetPolicy(r.t.Context(), fsapi.Root, fsapi.RootIno, policy.Policy{Copies: []policy.Copy{{Tier: "hot", Replicas: want, Min: least}}}))
}

// refusesLateCopy asks to remove name, and calls write once that command has found no only copy. It must refuse all the
// same, name the file /late, and leave drive id as it was.
func (r *threeDrives) refusesLateCopy(endpoints []rest.Endpoint, path, name string, id fsapi.DriveID, write func()) {
	r.t.Helper()
	r.admin.Drives.Policies = func(context.Context) ([]survival.Policy, error) { // the confirmation reads them
		write()
		return nil, nil
	}
	answer := httptest.NewRecorder()
	door := rest.New(rest.Options{Endpoints: endpoints, Log: r.store.Log})
	door.Handler(true).ServeHTTP(answer, httptest.NewRequestWithContext(r.t.Context(), http.MethodPost, path, strings.NewReader(`{"name":"`+name+`"}`)))
	if text := answer.Body.String(); answer.Code == http.StatusOK || !strings.Contains(text, "has the only") && !strings.Contains(text, "holds the only") || !strings.Contains(text, "/late") {
		r.t.Errorf("the removal was not refused for /late: %d %s", answer.Code, text)
	}
	if rec, _ := r.store.Drives.Record(id); rec.State != drive.Online.String() || r.store.Drives.Set.Withheld(id) {
		r.t.Errorf("the drive takes no data any more: %+v", rec)
	}
}

func TestDriveRemovalSeesALateWrite(t *testing.T) {
	t.Parallel()
	r := openThreeDrives(t, t.TempDir())
	r.setReplicas(3, 3)
	r.write("mirrored", false)
	r.setReplicas(1, 1)
	writeToA := func(name string) {
		defer r.store.Drives.Set.Withhold(r.record("b").ID)()
		defer r.store.Drives.Set.Withhold(r.record("c").ID)()
		r.write(name, false)
	}
	r.refusesLateCopy(r.admin.Endpoints(admin.Doors{}), "/v1/admin/drives/remove", "a", r.record("a").ID, func() { writeToA("late") })
	writeToA("later")
}

func TestNodeRemovalSeesALateWrite(t *testing.T) {
	t.Parallel()
	r, ctx := openThreeDrives(t, t.TempDir()), t.Context()
	// The node and its drive exist only as records, which is all that the removal looks at.
	r.must(r.nodes.Table.Create(ctx, member.Member{Name: "n1"}))
	stored, err := r.store.Meta.Setting(ctx, "cluster")
	r.must(err)
	var table map[string]any
	r.must(json.Unmarshal(stored, &table))
	table["members"] = append(r.nodes.Table.Members(), member.Member{NodeID: 2, Name: "n2"})
	r.must(r.store.Meta.PutSettingJSON(ctx, "cluster", table))
	r.nodes.Table, err = member.OpenTable(ctx, r.store.Meta, r.store.Keys.StoreKey(), r.store.Clock)
	r.must(err)
	rec := meta.DriveRecord{ID: drives.NewID(), Name: "n2/disk", Kind: drives.KindNode, Where: "n2:/disk", Tier: "hot", State: drive.Online.String()}
	r.must(r.store.Meta.PutDrive(ctx, rec))
	_ = r.store.DriveManager.Start(ctx, rec) // lists it as unreachable
	nodes := leader.NewAdmin(r.nodes, leader.AdminOptions{Groups: r.groups, Drives: r.admin.Drives})
	r.refusesLateCopy(nodes.Endpoints(), "/v1/cluster/remove", "n2", rec.ID, func() {
		_, err := r.store.Meta.ChangeSegment(ctx, r.write("late", false).ID, func(s *fsapi.Segment) error {
			s.Copies[0].Drives = []fsapi.DriveID{rec.ID}
			return nil
		})
		r.must(err)
	})
	if _, err := r.nodes.Table.ByName("n2"); err != nil {
		t.Errorf("the node is no member any more: %v", err)
	}
}

// A transaction that has passed the check of its drive before the bar must not commit behind it.
func TestBarStopsACommitUnderWay(t *testing.T) {
	t.Parallel()
	r, ctx := openThreeDrives(t, t.TempDir()), t.Context()
	vol := r.store.Volumes.All()[0].ID
	b := r.store.Blob.NewBatch(ctx, vol, blob.ClassOf(policy.Default()))
	_, err := b.AddNew(ctx, 7, 0, []byte(strings.Repeat("data", 10_000)), false)
	r.must(err)
	stored, err := b.Finish(ctx, blob.Segment)
	r.must(err)
	var release func()
	commit := func() error {
		_, err := r.store.Meta.Update(ctx, vol, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			err := tx.RecordStored(stored)
			if err == nil && release == nil {
				release, err = r.store.DriveManager.Bar(ctx, stored.Segments[0].Copies[0].Drives...)
			}
			return err
		})
		return err
	}
	if err := commit(); !errors.Is(err, meta.ErrDriveLeft) {
		t.Fatalf("behind the bar: got %v, want %v", err, meta.ErrDriveLeft)
	}
	release()
	r.must(commit())
}
