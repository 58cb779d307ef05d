package csi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// newController returns a controller whose mock server replies with answers, by method and path.
func newController(t *testing.T, answers map[string]any) *controller {
	mux := http.NewServeMux()
	for pattern, v := range answers {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(v) })
	}
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return &controller{volumes: &volumes{server{client.Dial(s.URL, "", "")}, "v"}, runner: newRunner(t.Context()), now: time.Now}
}

// An administrator took the quota away: the claim still gets the size that it asks for.
func TestExpandWithoutQuota(t *testing.T) {
	c := newController(t, map[string]any{"GET /v1/files/csi/volumes/a/volume.json": volumeRecord{Name: "a"}, "GET /v1/admin/quota": api.Quota{}})
	resp, err := c.ControllerExpandVolume(t.Context(), &spec.ControllerExpandVolumeRequest{VolumeId: "v/a", CapacityRange: &spec.CapacityRange{RequiredBytes: 1 << 30}})
	if err != nil || resp.GetCapacityBytes() != 1<<30 {
		t.Errorf("it has %d bytes, %v", resp.GetCapacityBytes(), err)
	}
}

// copiedSnapshot are the answers of a server on which the copy of snapshot s is complete.
func copiedSnapshot(deleted any) map[string]any {
	return map[string]any{
		"GET /v1/files/csi/snapshots/s/snapshot.json": snapshotRecord{Name: "s", Volume: "v/a"},
		"GET /v1/meta/csi/snapshots/s/data":           api.Meta{Type: "directory"},
		"POST /v1/admin/snapshots/delete":             deleted,
	}
}

// counted is an answer that counts how often it was given.
type counted struct{ atomic.Int32 }

func (c *counted) MarshalJSON() ([]byte, error) {
	c.Add(1)
	return json.Marshal(api.Empty{})
}

// A driver died between the copy and the deletion of the Strake snapshot: the next call deletes it.
func TestCopiedSnapshotIsReleased(t *testing.T) {
	var deleted counted
	c := newController(t, copiedSnapshot(&deleted))
	resp, err := c.CreateSnapshot(t.Context(), &spec.CreateSnapshotRequest{Name: "s", SourceVolumeId: "v/a"})
	if err != nil || !resp.GetSnapshot().GetReadyToUse() || deleted.Load() != 1 {
		t.Errorf("%v, %v, after %d deletions", resp, err, deleted.Load())
	}
}

// The snapshotter says for whom a snapshot is, if it is started with --extra-create-metadata.
func TestParametersOfSnapshots(t *testing.T) {
	c := newController(t, copiedSnapshot(api.Empty{}))
	for name, ok := range map[string]bool{"csi.storage.k8s.io/volumesnapshot/name": true, "copies": false} {
		_, err := c.CreateSnapshot(t.Context(), &spec.CreateSnapshotRequest{Name: "s", SourceVolumeId: "v/a", Parameters: map[string]string{name: "x"}})
		if (err == nil) != ok || !ok && fsapi.KindOf(err) != fsapi.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
}
